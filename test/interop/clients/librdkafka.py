# librdkafka, as other-clients.ts tries it: each line of the input is a call, and gets a line with the result.
import sys, threading
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

servers = {'bootstrap.servers': sys.argv[1]}
admin = AdminClient(servers)

def write(topic, codec, idempotent, *values):
    producer = Producer({**servers, 'compression.type': codec, 'enable.idempotence': idempotent})
    for value in values:
        producer.produce(topic, value, on_delivery=check)
    producer.flush()

def check(error, _):
    if error: sys.exit(str(error))

def transact(topic, aborted, committed):
    producer = Producer({**servers, 'transactional.id': 'test'})
    producer.init_transactions()
    for value in [aborted, committed]:
        producer.begin_transaction()
        producer.produce(topic, value, on_delivery=check)
        producer.flush()
        producer.abort_transaction() if value == aborted else producer.commit_transaction()

def read(topic, group, count):
    consumer = Consumer({**servers, 'group.id': group, 'auto.offset.reset': 'earliest', 'enable.auto.commit': False})
    consumer.subscribe([topic])
    values = []
    while len(values) < int(count):
        values += [record.value().decode() for record in consumer.consume(int(count) - len(values), 0.1)]
    consumer.commit(asynchronous=False)
    consumer.close()
    return values

def create(topic): admin.create_topics([NewTopic(topic)])[topic].result()
def delete(topic): admin.delete_topics([topic])[topic].result()
def groups(): return [group.group_id for group in admin.list_consumer_groups().result().valid]

def configure(topic, name, value):
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    for done in admin.incremental_alter_configs([ConfigResource('topic', topic, incremental_configs=[entry])]).values():
        done.result()

class Work:
    """Writes the numbers from 0 on, and reads them in a group, until it is stopped."""
    def __init__(self, topic, group):
        self.written, self.read, self.problems, self.ends = 0, set(), [], False
        self.threads = [threading.Thread(target=self.write, args=[topic]), threading.Thread(target=self.consume, args=[topic, group])]
        for thread in self.threads: thread.start()

    def write(self, topic):
        producer = Producer({**servers, 'enable.idempotence': True})
        while not self.ends:
            producer.produce(topic, str(self.written), on_delivery=lambda error, _: error and self.problems.append(str(error)))
            producer.flush()
            if self.problems: return
            self.written += 1

    def consume(self, topic, group):
        consumer = Consumer({**servers, 'group.id': group, 'auto.offset.reset': 'earliest'})
        consumer.subscribe([topic])
        while self.threads[0].is_alive() or len(self.read) < self.written:
            self.read.update(record.value().decode() for record in consumer.consume(1000, 0.1) if not record.error())
        consumer.close()

    def progress(self): return [str(self.written), str(len(self.read)), '; '.join(self.problems)]

    def end(self):
        self.ends = True
        for thread in self.threads: thread.join()
        return self.progress()

def begin(topic, group):
    global work
    work = Work(topic, group)

heard = []

def listen(topic, group):
    consumer = Consumer({**servers, 'group.id': group, 'auto.offset.reset': 'earliest'})
    consumer.assign([TopicPartition(topic, 0)]) if group == '-' else consumer.subscribe([topic])
    def consume():
        while threading.main_thread().is_alive():
            heard.extend(str(record.error() or record.value().decode()) for record in consumer.consume(1000, 0.1))
        consumer.close()
    threading.Thread(target=consume).start()

def received(): return list(heard)
def progress(): return work.progress()
def end(): return work.end()

def topics(limit_ms, *settings):
    errors = []
    client = AdminClient({**dict(each.split('=', 1) for each in settings), 'error_cb': errors.append, 'log_level': 0})
    try:
        return ['topics', *client.list_topics(timeout=int(limit_ms) / 1000).topics]
    except Exception as error:
        client.poll(0)
        return ['rejected', ' '.join(str(errors[0] if errors else error).split())]

for line in sys.stdin:
    call, *words = line.rstrip('\n').split('\t')
    print('\t'.join(globals()[call](*words) or []), flush=True)

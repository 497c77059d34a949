// franz-go, as other-clients.ts tries it: each line of the input is a call, and gets a line with the result.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var ctx = context.Background()
var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func client(options ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))...))
}

func write(topic, codec, idempotent string, values []string) {
	options := []kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(codecs[codec])}
	if idempotent != "true" {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	producer := client(options...)
	defer producer.Close()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, kgo.StringRecord(value))
	}
	must(0, producer.ProduceSync(ctx, records...).FirstErr())
}

func transact(topic, aborted, committed string) {
	producer := client(kgo.DefaultProduceTopic(topic), kgo.TransactionalID("test"))
	defer producer.Close()
	for _, value := range []string{aborted, committed} {
		must(0, producer.BeginTransaction())
		must(0, producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
		must(0, producer.EndTransaction(ctx, kgo.TransactionEndTry(value == committed)))
	}
}

func read(topic, group string, count int) (values []string) {
	start := kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())
	consumer := client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), start, kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer consumer.Close()
	for len(values) < count {
		records := consumer.PollRecords(ctx, count-len(values)).Records()
		for _, record := range records {
			values = append(values, string(record.Value))
		}
		must(0, consumer.CommitRecords(ctx, records...))
	}
	return values
}

// Writes the numbers from 0 on, and reads them in a group, until it is told to end.
type work struct {
	written, read atomic.Int64
	ends          atomic.Bool
	problem       atomic.Value
	done          sync.WaitGroup
}

func begin(topic, group string) *work {
	w := &work{}
	w.problem.Store("")
	w.done.Add(2)
	var isWritten atomic.Bool
	go func() {
		defer w.done.Done()
		defer isWritten.Store(true)
		producer := client(kgo.DefaultProduceTopic(topic))
		defer producer.Close()
		for !w.ends.Load() {
			record := kgo.StringRecord(strconv.FormatInt(w.written.Load(), 10))
			if err := producer.ProduceSync(ctx, record).FirstErr(); err != nil {
				w.problem.Store(err.Error())
				return
			}
			w.written.Add(1)
		}
	}()
	go func() {
		defer w.done.Done()
		start := kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())
		consumer := client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), start)
		defer consumer.Close()
		values := map[string]bool{}
		for !isWritten.Load() || w.read.Load() < w.written.Load() {
			limit, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			consumer.PollFetches(limit).EachRecord(func(record *kgo.Record) { values[string(record.Value)] = true })
			cancel()
			w.read.Store(int64(len(values)))
		}
	}()
	return w
}

func (w *work) progress() []string {
	return []string{fmt.Sprint(w.written.Load()), fmt.Sprint(w.read.Load()), w.problem.Load().(string)}
}

var received struct {
	sync.Mutex
	values []string
}

func listen(topic, group string) {
	options := []kgo.Opt{kgo.ConsumeTopics(topic)}
	if group != "-" {
		options = append(options, kgo.ConsumerGroup(group))
	}
	consumer := client(options...)
	for {
		fetches := consumer.PollFetches(ctx)
		received.Lock()
		fetches.EachError(func(_ string, _ int32, err error) { received.values = append(received.values, err.Error()) })
		fetches.EachRecord(func(record *kgo.Record) { received.values = append(received.values, string(record.Value)) })
		received.Unlock()
	}
}

func main() {
	var working *work
	admin := kadm.NewClient(client())
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var result []string
		words := strings.Split(lines.Text(), "\t")
		switch words[0] {
		case "write":
			write(words[1], words[2], words[3], words[4:])
		case "transact":
			transact(words[1], words[2], words[3])
		case "read":
			result = read(words[1], words[2], must(strconv.Atoi(words[3])))
		case "begin":
			working = begin(words[1], words[2])
		case "listen":
			go listen(words[1], words[2])
		case "received":
			received.Lock()
			result = append(result, received.values...)
			received.Unlock()
		case "progress":
			result = working.progress()
		case "end":
			working.ends.Store(true)
			working.done.Wait()
			result = working.progress()
		case "create":
			must(admin.CreateTopic(ctx, -1, -1, nil, words[1]))
		case "delete":
			must(admin.DeleteTopic(ctx, words[1]))
		case "groups":
			result = must(admin.ListGroups(ctx)).Groups()
		case "configure":
			change := kadm.AlterConfig{Op: kadm.SetConfig, Name: words[2], Value: &words[3]}
			must(0, must(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, words[1]))[0].Err)
		}
		fmt.Println(strings.Join(result, "\t"))
	}
}

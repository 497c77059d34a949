// Writes test/vectors/wire/messages.json: what Kafka's message definitions say of the messages that Tidemark declares.
// `node test/tools/kafka-messages.mjs 3.9=DIRECTORY 4.4=DIRECTORY`, each with the definitions of that Kafka version:
// the folder common/message within the jars kafka-clients, kafka-group-coordinator and kafka-transaction-coordinator.
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))));

const records = (name) => [`${name}Key`, `${name}Value`];

/** Messages that are part of no API. */
const OTHERS = [
  ...['RequestHeader', 'ResponseHeader', 'ConsumerProtocolSubscription', 'ConsumerProtocolAssignment'],
  ...['OffsetCommitKey', 'OffsetCommitValue', 'GroupMetadataKey', 'GroupMetadataValue'],
  ...['TransactionLogKey', 'TransactionLogValue'],
  ...[
    'ConsumerGroupMetadata',
    'ConsumerGroupMemberMetadata',
    'ConsumerGroupTargetAssignmentMetadata',
  ].flatMap(records),
  ...['ConsumerGroupTargetAssignmentMember', 'ConsumerGroupCurrentMemberAssignment'].flatMap(records),
];

/** The APIs of Kafka that are declared. Those of Tidemark have keys of five digits. */
function declaredMessages() {
  const folder = join(root, 'src');
  const files = readdirSync(folder, { recursive: true }).filter((file) => /\bprotocol\b.*\.ts$/.test(file));
  const texts = files.map((file) => readFileSync(join(folder, file), 'utf8'));
  const names = texts.flatMap((text) => [...text.matchAll(/ key: \d{1,2},\n {2}name: '(\w+)'/g)]);
  return names.flatMap(([, name]) => [`${name}Request`, `${name}Response`]);
}

/** The definitions are JSON with comments. */
function readDefinition(path) {
  return JSON.parse(readFileSync(path, 'utf8').replace(/(^|\s)\/\/[^"\n]*$|^\s*\/\/.*$/gm, ''));
}

/** What decides about the bytes; a struct's name does not, so that shared structs stand in place of their name. */
function factsOf(fields, shared) {
  return fields.map(({ name, type, fields: own, ...rest }) => {
    const struct = type.replace('[]', '');
    const inner = own ?? shared.find((each) => each.name === struct)?.fields;
    const { versions, nullableVersions, taggedVersions, tag, flexibleVersions, default: initial } = rest;
    return {
      name: name[0].toLowerCase() + name.slice(1),
      type: inner === undefined ? type : type.replace(struct, '{}'),
      ...{ versions, nullableVersions, taggedVersions, tag, flexibleVersions, default: initial },
      fields: inner && factsOf(inner, shared),
    };
  });
}

const sources = process.argv.slice(2).map((argument) => argument.split('='));
const lines = sources.map(([label, directory]) => {
  const messages = [...declaredMessages(), ...OTHERS].flatMap((name) => {
    const path = join(directory, `${name}.json`);
    if (!existsSync(path)) return [];
    const { apiKey, validVersions, flexibleVersions, fields, commonStructs = [] } = readDefinition(path);
    const facts = { apiKey, validVersions, flexibleVersions, fields: factsOf(fields, commonStructs) };
    return `${JSON.stringify(name)}:${JSON.stringify(facts)}`;
  });
  return `${JSON.stringify(label)}:{\n${messages.join(',\n')}}`;
});
writeFileSync(join(root, 'test/vectors/wire/messages.json'), `{${lines.join(',\n')}}\n`);

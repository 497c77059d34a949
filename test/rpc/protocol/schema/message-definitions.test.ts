// Each declaration has to say the same as Kafka's own definitions, version by version and field by field.
import { test } from 'uvu';
import * as assert from 'uvu/assert';
import { ZERO_UUID } from '../../../../src/rpc/protocol/schema/fields.ts';
import type { Field, Fields } from '../../../../src/rpc/protocol/schema/types.ts';
import { apis, readVectors, schemas, versionsOf } from '../wire-fixtures.ts';

interface DefinedField {
  readonly name: string;
  readonly type: string;
  readonly versions?: string;
  readonly nullableVersions?: string;
  readonly taggedVersions?: string;
  readonly flexibleVersions?: string;
  readonly tag?: number;
  readonly default?: string | number | boolean;
  readonly fields?: readonly DefinedField[];
}

interface Definition {
  readonly apiKey?: number;
  readonly validVersions: string;
  readonly flexibleVersions: string;
  readonly fields: readonly DefinedField[];
}

type Release = Readonly<Record<string, Definition>>;
const releases = readVectors<Readonly<Record<string, Release>>>('messages.json');

/** Kafka 4 numbers the keys of group records by kind, and gives them no version. Their bytes are the same. */
const isKeyWithoutVersion = (release: string, name: string) => release === '4.4' && name.endsWith('Key');

/** The range is written as `0+`, `3-5`, `7` or `none`. */
function includes(range: string | undefined, version: number): boolean {
  if (range === undefined || range === 'none') return false;
  const [from, to] = range.endsWith('+') ? [range.slice(0, -1), 'Infinity'] : range.split('-');
  return version >= Number(from) && version <= Number(to ?? from);
}

/** One line per field, so that a difference is easy to read. */
function describe(field: {
  path: string;
  type: string;
  nullable: boolean;
  classic: boolean;
  tag: number | undefined;
  initial: unknown;
}): string {
  const { path, type, nullable, classic, tag, initial } = field;
  return [
    path,
    type,
    ...(nullable ? ['nullable'] : []),
    ...(classic ? ['never flexible'] : []),
    ...(tag === undefined ? [] : [`tag ${tag}`]),
    ...(type === '{}' ? [] : [`default ${JSON.stringify(initial)}`]),
  ].join(' ');
}

/**
 * Our declarations have one rule for fields that may be null: null is their default. Records are an exception, and so
 * are arrays that may not be null in their first versions.
 */
function definedDefault({ type, versions, nullableVersions, default: given }: DefinedField): unknown {
  if (type === 'records') return '';
  const isAlwaysNullable =
    nullableVersions !== undefined && parseInt(nullableVersions, 10) <= parseInt(versions ?? '', 10);
  if (isAlwaysNullable || (nullableVersions !== undefined && type === 'string')) return null;
  if (type.startsWith('[]')) return [];
  if (type === 'uuid') return ZERO_UUID;
  if (type === 'string' || type === 'bytes') return given ?? '';
  if (type === 'bool') return String(given) === 'true';
  return Number(given ?? 0);
}

const NEW_NAME = 'generationIdOrMemberEpoch';

/** Kafka 4 has renamed this field of TxnOffsetCommit. Other requests had both names before. */
function isRenamed({ name }: DefinedField, among: readonly DefinedField[]): boolean {
  return name === 'generationId' && among.some((field) => field.name === 'transactionalId');
}

function definedFields(fields: readonly DefinedField[], version: number, within = ''): string[] {
  return (
    fields
      // Some fields were tagged from the beginning, and say no more.
      .filter(({ versions, taggedVersions }) => includes(versions ?? taggedVersions, version))
      .flatMap((field) => {
        const path = within + (within === '' && isRenamed(field, fields) ? NEW_NAME : field.name);
        const line = describe({
          path,
          type: field.type,
          nullable: includes(field.nullableVersions, version),
          classic: field.flexibleVersions === 'none',
          tag: includes(field.taggedVersions, version) ? field.tag : undefined,
          initial: definedDefault(field),
        });
        return [line, ...definedFields(field.fields ?? [], version, `${path}.`)];
      })
  );
}

function declaredFields(fields: Fields, version: number, within = ''): string[] {
  return Object.entries(fields)
    .filter(([, { from = 0, to = version }]) => version >= from && version <= to)
    .flatMap(([name, field]) => {
      const path = within + name;
      const line = describe({
        path,
        type: field.type,
        nullable: version >= (field.nullableFrom ?? Number.POSITIVE_INFINITY),
        classic: field.neverFlexible === true,
        tag: field.tag,
        initial: declaredDefault(field),
      });
      return [line, ...declaredFields(field.fields ?? {}, version, `${path}.`)];
    });
}

function declaredDefault({ default: initial }: Field<unknown>): unknown {
  return initial instanceof Uint8Array ? Buffer.from(initial).toString() : initial;
}

/** A later release may add tagged fields to a version that has long been in use. */
function withoutNewTags(declared: readonly string[], defined: readonly string[]): string[] {
  return declared.filter((line) => !/ tag \d/.test(line) || defined.includes(line));
}

for (const [release, messages] of Object.entries(releases)) {
  test(`every version of every message has the fields that Kafka ${release} defines`, () => {
    for (const [name, definition] of Object.entries(messages)) {
      if (isKeyWithoutVersion(release, name)) continue;
      const schema = schemas.get(name);
      assert.ok(schema, `${name} is declared`);
      const versions = versionsOf(schema).filter((version) => includes(definition.validVersions, version));
      assert.ok(versions.length > 0, `${name}: a version of Kafka ${release} is declared`);
      for (const version of versions) {
        const what = `${name} version ${version} of Kafka ${release}`;
        assert.is(version >= schema.flexibleFrom, includes(definition.flexibleVersions, version), what);
        const defined = definedFields(definition.fields, version);
        const declared = declaredFields(schema.fields, version);
        assert.equal(release === '4.4' ? declared : withoutNewTags(declared, defined), defined, what);
      }
    }
  });
}

test('the declarations reach from the first version of Kafka 3.9 to the last one of Kafka 4.4', () => {
  for (const [name, schema] of schemas) {
    if (/(Key|Header)$/.test(name)) continue;
    // Kafka 3.9 did not have all of them.
    const versions = Object.values(releases).flatMap(
      (messages) => messages[name]?.validVersions.split('-').map(Number) ?? [],
    );
    assert.is(schema.minVersion, Math.min(...versions), `first version of ${name}`);
    assert.is(schema.maxVersion, Math.max(...versions), `last version of ${name}`);
  }
});

test('an element of an array has a byte at least, so that a claimed count ends with the frame', () => {
  for (const [name, schema] of schemas) {
    // Flexible versions end each struct with the number of its tagged fields.
    for (const version of versionsOf(schema).filter((each) => each < schema.flexibleFrom)) {
      const lines = declaredFields(schema.fields, version).map((line) => line.split(' '));
      for (const [path] of lines.filter(([, type]) => type === '[]{}')) {
        const hasFields = lines.some(([other]) => other.startsWith(`${path}.`));
        assert.ok(hasFields, `${path} of ${name} version ${version}`);
      }
    }
  }
});

test('every API has the key that Kafka gives it', () => {
  assert.ok(apis.length > 20);
  for (const { name, key } of apis) assert.is(key, releases['4.4'][`${name}Request`].apiKey, name);
});

test.run();

// Fences for the broadcast ring, the only place where plain reads race with plain writes by design.
//
// An Atomics operation orders other accesses in one direction only: a store keeps earlier accesses before it,
// and a load keeps later accesses after it. The ring needs the other two directions:
//
//   writer:  announce (Atomics.store)  then  plain writes    the announcement must become visible first
//   reader:  plain reads               then  Atomics.load    the announcement must be read last
//
// x86 needs no fence for this, because it keeps stores in program order, and loads too. Processors with weaker
// ordering, such as arm64, may reorder the plain accesses.
//
// On arm64, Atomics.store compiles to a store-release (stlr), and Atomics.load to a load-acquire (ldar). The processor
// never reorders these two instructions, whatever their addresses. So an extra atomic access to any word acts as a
// fence:
// - The writer adds a load after its announcement: stlr, ldar, plain writes.
// - The reader adds a store before it reads the announcement: plain reads, stlr, ldar.
//
// Each thread uses a word of its own for this, so there is no contention.
//
// These fences rely on the machine code that engines generate for Atomics, not on JavaScript's memory model.
// In that model, an atomic access to a word that no other thread uses orders nothing between threads.
// The litmus tests in test/native-free/sharedarraybuffer-utils/litmus check that machine code against Arm's model.

const ARCHITECTURE_KEEPS_ORDER = process.arch === 'x64' || process.arch === 'ia32';

/**
 * The word that the fences access. No other thread sees it, but it must be in a SharedArrayBuffer, because an
 * engine may treat atomics on other memory as plain accesses.
 */
const word = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));

/** Keeps later plain writes from becoming visible before the preceding Atomics.store. */
export function fenceStoreBeforeWrites(): void {
  if (!ARCHITECTURE_KEEPS_ORDER) Atomics.load(word, 0);
}

/** Call this between plain reads and the Atomics.load that validates them. */
export function fenceReadsBeforeLoad(): void {
  if (!ARCHITECTURE_KEEPS_ORDER) Atomics.store(word, 0, 0);
}

// Fences for the broadcast ring, the only place where plain reads race with plain writes by design.
//
// An Atomics operation orders other accesses in one direction only: a store keeps earlier accesses before it,
// and a load keeps later accesses after it. The ring needs the other two directions:
//
//   writer:  announce (Atomics.store)  then  plain writes    the announcement must become visible first
//   reader:  plain reads               then  Atomics.load    the announcement must be read last
//
// On x86 this holds without a fence: a processor's stores become visible in program order, and its loads are
// done in program order. On arm64, and other processors as weak, a later plain access may overtake. There,
// Atomics.store compiles to a store-release (stlr) and Atomics.load to a load-acquire (ldar). The
// architecture keeps these in order with each other, whatever their addresses. So an extra atomic access to
// any word closes the gap: an atomic load after the announcing store (stlr; ldar; plain writes), and an
// atomic store before the confirming load (plain reads; stlr; ldar). The word belongs to the thread, so it is
// never contended.
//
// These fences rely on the machine code that engines generate for Atomics, not on JavaScript's memory model.
// In that model, an atomic access to a word that no other thread uses orders nothing between threads.

const ARCHITECTURE_KEEPS_ORDER = process.arch === 'x64' || process.arch === 'ia32';

/**
 * The word that the fences access. No other thread sees it, but it must be in a SharedArrayBuffer, because an
 * engine may treat atomics on other memory as plain accesses.
 */
const word = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));

/** Call this between an announcing Atomics.store and the plain writes that it announces. */
export function fenceStoreBeforeWrites(): void {
  if (!ARCHITECTURE_KEEPS_ORDER) Atomics.load(word, 0);
}

/** Call this between plain reads and the Atomics.load that validates them. */
export function fenceReadsBeforeLoad(): void {
  if (!ARCHITECTURE_KEEPS_ORDER) Atomics.store(word, 0, 0);
}

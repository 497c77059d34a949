// Runs scenarios written as text: blocks of commands, a line of dashes, and the output of these commands.
//
// The first command may be `options maxAppendEntries=1`.
//
//    start 3               voters 1 to 3              deliver            all messages and their responses
//    add 4  (add 4B)       a node without a log       deliver 1->2 3->2  the present messages of these links
//    campaign 1            begins an election         drop 1->2          loses the messages of this link
//    propose 1 x           a proposal to node 1       isolate 3 / heal   loses messages from and to node 3
//    add-voter 1 4         a request to node 1        crash 2 / restart 2
//    remove-voter 1 3                                 lost 1             the others learn that node 1 is dead
//    transfer 1 2                                     resume             the thread was blocked
//                                                     stall 5000         moves the clock without a tick
//    compact 1 5           node 1 takes a snapshot    advance 300        ticks and deliveries, not printed
//    status                the state of each node     applied 2          what node 2 has applied
import type { RaftMessage, RaftOptions, RaftOutput } from '../../../../src/engine/core/raft/index.ts';
import { bytes, member, RaftCluster, type TestEvent, type TestHost } from './raft-cluster.ts';

const DASHES = '----';

/** Returns the same script with the present output. */
export function runScenario(script: string): string {
  const scenario = new Scenario();
  const blocks = script.trimEnd().split(/\n{2,}/);
  return `${blocks.map((block) => runBlock(scenario, block)).join('\n\n')}\n`;
}

function runBlock(scenario: Scenario, block: string): string {
  const lines = block.split('\n');
  const end = lines.indexOf(DASHES);
  const given = end < 0 ? lines : lines.slice(0, end);
  const commands = given.filter((line) => !line.startsWith('#'));
  if (commands.length === 0) return block;
  for (const command of commands) scenario.run(command);
  return [...given, DASHES, ...scenario.takePrinted()].join('\n');
}

class Scenario {
  #cluster = this.#newCluster({ tailEntries: 2 });
  readonly #known = new Map<number, string>();
  #printed: string[] = [];
  #isolated: readonly number[] = [];
  #requests = 0;

  #newCluster(options: Partial<RaftOptions>): RaftCluster {
    return new RaftCluster({ seed: 1, options, observe: (host, out) => this.#observe(host, out) });
  }

  takePrinted(): string[] {
    const printed = this.#printed.length === 0 ? ['ok'] : this.#printed;
    this.#printed = [];
    return printed;
  }

  run(line: string): void {
    const [command, ...words] = line.split(' ');
    const run = this.#commands[command];
    if (run === undefined) throw new Error(`unknown command '${command}'`);
    run(words);
    for (const report of this.#cluster.takeReports()) this.#printed.push(`  ${report}`);
  }

  readonly #commands: Readonly<Record<string, (words: string[]) => void>> = {
    options: (settings) => {
      const options = settings
        .map((setting) => setting.split('='))
        .map(([name, value]) => [name, Number(value)]);
      this.#cluster = this.#newCluster(Object.fromEntries(options));
    },
    start: ([count]) => {
      this.#cluster.start(...Array.from({ length: Number(count) }, (_, at) => at + 1));
    },
    add: ([name]) => {
      this.#cluster.add(memberNamed(name));
    },
    campaign: ([id]) => this.#step(id, { kind: 'campaign' }),
    propose: ([id, data]) => this.#step(id, { kind: 'propose', id: ++this.#requests, data: bytes(data) }),
    'add-voter': ([id, voter]) =>
      this.#step(id, { kind: 'add-voter', id: ++this.#requests, voter: memberNamed(voter) }),
    'remove-voter': ([id, voter]) =>
      this.#step(id, { kind: 'remove-voter', id: ++this.#requests, voter: memberNamed(voter) }),
    transfer: ([id, to]) => this.#step(id, { kind: 'transfer', id: ++this.#requests, to: Number(to) }),
    compact: ([id, index]) => {
      const data = this.#cluster.host(Number(id)).machine.snapshot;
      this.#step(id, { kind: 'compact', index: Number(index), data });
    },
    deliver: (links) => (links.length === 0 ? this.#deliverAll() : this.#deliverLinks(links)),
    drop: ([link]) => {
      this.#cluster.network = this.#cluster.network.filter((message) => linkOf(message) !== link);
    },
    isolate: (ids) => {
      this.#isolated = ids.map(Number);
    },
    heal: () => {
      this.#isolated = [];
    },
    crash: ([id]) => this.#cluster.crash(Number(id)),
    restart: ([id]) => {
      this.#known.delete(Number(id));
      this.#cluster.restart(Number(id));
    },
    lost: ([peer]) => this.#stepAll({ kind: 'peer-lost', peer: Number(peer) }),
    resume: () => this.#stepAll({ kind: 'resumed' }),
    stall: ([ms]) => {
      this.#cluster.nowMs += Number(ms);
    },
    advance: ([ms]) => this.#cluster.advance(Number(ms), (message) => this.#isBlocked(message)),
    status: () => {
      for (const host of this.#cluster.hosts.values()) this.#printed.push(describeNode(host));
    },
    applied: ([id]) => this.#printed.push(...this.#cluster.host(Number(id)).machine.applied),
  };

  #step(id: string, event: TestEvent): void {
    this.#cluster.step(Number(id), event);
  }

  #stepAll(event: TestEvent): void {
    for (const [id, { node }] of this.#cluster.hosts) if (node !== undefined) this.#cluster.step(id, event);
  }

  #isBlocked({ from, to }: RaftMessage): boolean {
    return this.#isolated.includes(from.id) || this.#isolated.includes(to.id);
  }

  #deliver(message: RaftMessage): void {
    const isLost = this.#isBlocked(message) || this.#cluster.hosts.get(message.to.id)?.node === undefined;
    this.#printed.push(`${linkOf(message)} ${describe(message)}${isLost ? ' (lost)' : ''}`);
    if (!isLost) this.#cluster.deliver(message);
  }

  #deliverAll(): void {
    const { network } = this.#cluster;
    for (let message = network.shift(); message !== undefined; message = network.shift()) {
      this.#deliver(message);
    }
  }

  #deliverLinks(links: readonly string[]): void {
    for (const link of links) {
      const chosen = this.#cluster.network.filter((message) => linkOf(message) === link);
      this.#cluster.network = this.#cluster.network.filter((message) => linkOf(message) !== link);
      for (const message of chosen) this.#deliver(message);
    }
  }

  /** Prints changes of roles, terms, logs and commits. */
  #observe({ self, raft }: TestHost, { committed, snapshot, persist }: RaftOutput): void {
    const now = `${raft.role} of term ${raft.term}`;
    const before = this.#known.get(self.id);
    this.#known.set(self.id, now);
    if (now !== (before ?? 'follower of term 0') && now !== before)
      this.#printed.push(`  ${self.id} is ${now}`);
    const { truncateFrom } = persist;
    if (truncateFrom !== undefined) this.#printed.push(`  ${self.id} truncates from ${truncateFrom}`);
    if (snapshot !== undefined) this.#printed.push(`  ${self.id} installs the snapshot at ${snapshot.index}`);
    if (committed.length > 0) this.#printed.push(`  ${self.id} commits to ${committed.at(-1)?.index}`);
  }
}

/** 3 or 3B: the first or second directory of node 3. */
function memberNamed(name: string): ReturnType<typeof member> {
  const [, id, letter] = /^(\d+)([ABC]?)$/.exec(name) ?? [];
  return member(Number(id), Math.max(0, 'ABC'.indexOf(letter || 'A')));
}

function linkOf({ from, to }: RaftMessage): string {
  return `${from.id}->${to.id}`;
}

function describe(message: RaftMessage): string {
  const term = `term ${message.term}`;
  switch (message.kind) {
    case 'vote-request': {
      const what = message.isPreVote ? 'pre-vote request' : 'vote request';
      return `${what}, ${term}, log ends ${message.lastIndex}/${message.lastTerm}`;
    }
    case 'vote-response': {
      const what = message.isPreVote ? 'pre-vote' : 'vote';
      return `${what} ${message.isGranted ? 'granted' : 'rejected'}, ${term}`;
    }
    case 'append': {
      const entries = message.entries.map((entry) => `${entry.index}/${entry.term}`).join(' ');
      const after = `after ${message.prevIndex}/${message.prevTerm}`;
      return `append [${entries}] ${after}, commit ${message.commit}, ${term}`;
    }
    case 'append-response':
      return message.isAccepted
        ? `accepted to ${message.index}, ${term}`
        : `rejected at ${message.index}, conflict ${message.conflictIndex}/${message.conflictTerm}, ${term}`;
    case 'heartbeat':
      return `heartbeat, commit ${message.commit}, ${term}`;
    case 'heartbeat-response':
      return `heartbeat response, ${term}`;
    case 'snapshot':
      return `snapshot ${message.snapshot.index}/${message.snapshot.term}, ${term}`;
    case 'timeout-now':
      return `campaign now, ${term}`;
  }
}

function describeNode({ self, node }: TestHost): string {
  if (node === undefined) return `${self.id}: down`;
  const { role, term, commit, firstIndex, lastIndex, configuration, leader } = node;
  const terms: string[] = [];
  for (let index = firstIndex; index <= lastIndex; index++) terms.push(`${index}/${node.termAt(index)}`);
  const voters = configuration.voters.map(({ id }) => id).join(' ');
  const follows = role === 'leader' ? '' : `, leader ${leader?.id ?? 'unknown'}`;
  const log = `log [${terms.join(' ')}]`;
  return `${self.id}: ${role}${follows}, term ${term}, commit ${commit}, ${log}, voters ${voters || 'none'}`;
}

// Injects faults at the rates of the plan, and changes the voters as an administrator does.

import type { Voter } from '../../src/engine/coordinator/metadata/voter.ts';
import { type Configuration, isSameMember, type Member } from '../../src/engine/core/raft/index.ts';
import type { Call } from './call.ts';
import type { Dice } from './dice.ts';
import type { Fault } from './fault.ts';
import { nameOf } from './observer.ts';
import type { SimNode } from './sim-node.ts';
import type { End, World } from './world.ts';

/** How often the administrator compares the voters with the wanted ones. */
const ADMINISTER_MS = 300;

export class Nemesis {
  readonly #world: World;
  readonly #dice: Dice;
  readonly #provoke: (leader: Voter) => void;
  /** The ids of the brokers that should be voters. */
  readonly #wanted: Set<number>;
  #change: Call | undefined;
  /** The voter that `#change` adds. */
  #joining: Member | undefined;
  #isOver = false;

  /** `provoke` sends a request to a leader. */
  constructor(world: World, dice: Dice, provoke: (leader: Voter) => void) {
    this.#world = world;
    this.#dice = dice;
    this.#provoke = provoke;
    this.#wanted = new Set(world.bootstrap.voters.map(({ id }) => id));
  }

  /** The faults of voters. `swarm-quorum` decides by itself when to inject them. */
  readonly faults = {
    kill: (id) => this.#end(this.#world.node(id), 'kill'),
    // In one process, a power loss hits all voters.
    'power loss': (id) =>
      this.#world.plan.layout === 'one thread'
        ? this.#endAll('power loss')
        : this.#end(this.#world.node(id), 'power loss'),
    'end of all': () => this.#endAll(this.#world.isDurable && this.#dice.percent(70) ? 'power loss' : 'kill'),
    pause: (id) => this.#pause(this.#world.node(id)),
    partition: (id) => this.#partition(this.#world.node(id)),
    'lost directory': (id) => this.#loseDirectory(this.#world.node(id)),
    'disk error': (id) => this.#failDisk(this.#world.node(id)),
  } satisfies Record<string, Fault>;

  begin(): void {
    const { rates } = this.#world.plan;
    const { faults } = this;
    const dice = this.#dice;
    const any = (): number => dice.pick(this.#world.nodes).id;
    this.#every(rates.kill, () => this.#strike(faults.kill));
    this.#every(rates.powerLoss, () => this.#strike(faults['power loss']));
    this.#every(rates.powerLossOfAll, () => this.#endAfter(this.#downtimeMs(), faults['end of all']()));
    this.#every(rates.pause, () => faults.pause(any()));
    this.#every(rates.partition, () =>
      this.#endAfter(dice.between(100, 3_000), faults.partition(this.#victim().id)),
    );
    this.#every(rates.lostDirectory, () =>
      this.#endAfter(this.#downtimeMs(), faults['lost directory'](any())),
    );
    this.#every(rates.diskFault, () => faults['disk error'](any()));
    this.#every(rates.membership, () => this.#changeWanted());
    this.#every(rates.transfer, () => this.#transfer());
    this.#administer();
  }

  /** Ends all faults, and restarts what is down. */
  heal(): void {
    this.#isOver = true;
    this.#world.heal();
    this.#restartAll();
  }

  /** Whether the voters are the wanted ones, with their present directories. */
  isAsWanted({ voters }: Configuration): boolean {
    return voters.length === this.#wanted.size && voters.every((voter) => this.#isWanted(voter.id, voter));
  }

  #isWanted(id: number, voter: { readonly id: number; readonly directoryId: string }): boolean {
    return this.#wanted.has(id) && isSameMember(this.#world.node(id).member, voter);
  }

  #every(meanMs: number, act: () => void): void {
    if (!Number.isFinite(meanMs)) return;
    const waitMs = this.#dice.waitMs(meanMs);
    this.#world.scheduler.schedule(
      waitMs,
      'fault',
      () => 'next',
      () => {
        if (this.#isOver) return;
        act();
        this.#every(meanMs, act);
      },
    );
  }

  #later(delayMs: number, what: string, act: () => void): void {
    this.#world.scheduler.schedule(
      delayMs,
      'fault',
      () => what,
      () => {
        if (!this.#isOver) act();
      },
    );
  }

  #endAfter(durationMs: number, end: ReturnType<Fault>): void {
    if (end !== undefined) this.#later(durationMs, 'a fault ends', end);
  }

  #downtimeMs(): number {
    return this.#dice.percent(50) ? this.#dice.between(1, 100) : this.#dice.between(100, 3_000);
  }

  /** Prefers the leader, whose failures are the most interesting. */
  #victim(): SimNode {
    const { leader, nodes } = this.#world;
    return leader !== undefined && this.#dice.percent(40)
      ? this.#world.node(leader.self.id)
      : this.#dice.pick(nodes);
  }

  /** Ends a voter. A leader is often hit while it handles a request. */
  #strike(fault: Fault): void {
    const { voter, member } = this.#victim();
    const hit = (): void => this.#endAfter(this.#downtimeMs(), fault(member.id));
    if (voter?.isLeader !== true || this.#dice.percent(40)) {
      hit();
      return;
    }
    this.#provoke(voter);
    const { syncMs, network } = this.#world.plan;
    this.#later(this.#dice.between(0, 2 * syncMs[1] + network.delayMs[1]), `${nameOf(member)} is hit`, hit);
  }

  #end(node: SimNode, end: End): ReturnType<Fault> {
    if (node.state === 'down') return undefined;
    this.#world.scheduler.note(`${end} of ${nameOf(node.member)}`);
    this.#world.end(node, end);
    return () => this.#world.start(node);
  }

  /** Ends all voters. Most start again together, and the administrator starts the others. */
  #endAll(end: End): ReturnType<Fault> {
    this.#world.scheduler.note(`${end} of all`);
    this.#world.endAll(end);
    return () => {
      for (const node of this.#world.nodes) if (this.#dice.percent(70)) this.#world.start(node);
    };
  }

  /** Also starts the voters that have failed by themselves. */
  #restartAll(): void {
    for (const node of this.#world.nodes) this.#world.start(node);
  }

  #pause({ process, member }: SimNode): ReturnType<Fault> {
    const durationMs = this.#dice.pick([20, 300, 1_500, 4_000]) * this.#dice.between(0.5, 1.5);
    this.#world.scheduler.note(`${process?.name ?? nameOf(member)} is paused for ${durationMs.toFixed()} ms`);
    process?.pause(durationMs);
    return () => process?.resume();
  }

  /** Separates a node from the others, either alone or together with some of them. */
  #partition(victim: SimNode): ReturnType<Fault> {
    const { nodes, network, scheduler } = this.#world;
    const dice = this.#dice;
    const isOneWay = dice.percent(30);
    const side = dice.percent(50) ? [victim] : nodes.filter((node) => node === victim || dice.percent(40));
    const links: [number, number][] = [];
    for (const one of side) {
      for (const other of nodes) {
        if (side.includes(other)) continue;
        links.push([one.id, other.id]);
        if (!isOneWay) links.push([other.id, one.id]);
      }
    }
    scheduler.note(`disconnected: ${links.map(([from, to]) => `${from}->${to}`).join(' ')}`);
    for (const [from, to] of links) network.disconnect(from, to);
    return () => {
      for (const [from, to] of links) network.restore(from, to);
    };
  }

  /** Only if a majority keeps its directories, in every configuration that some voter may use. */
  #loseDirectory(node: SimNode): ReturnType<Fault> {
    if (node.state === 'opening' || !this.#mayLose(node)) return undefined;
    if (this.#world.plan.layout === 'one thread' && node.state !== 'down') return undefined;
    this.#world.scheduler.note(`${nameOf(node.member)} loses its directory`);
    this.#world.end(node, 'kill');
    this.#world.loseDirectory(node);
    return () => this.#world.start(node);
  }

  #mayLose(lost: SimNode): boolean {
    return this.#configurations().every(({ voters }) => {
      const kept = voters.filter(
        (voter) => voter.id !== lost.id && isSameMember(this.#world.node(voter.id).member, voter),
      );
      return kept.length * 2 > voters.length;
    });
  }

  #configurations(): Configuration[] {
    const found: Configuration[] = [this.#world.bootstrap];
    for (const { durable, voter } of this.#world.nodes) {
      if (voter !== undefined) found.push(voter.node.configuration);
      if (durable.snapshot !== undefined) found.push(durable.snapshot.configuration);
      for (const { kind, data } of [...durable.entries, ...(durable.inFlight?.entries ?? [])]) {
        if (kind === 'config') found.push(JSON.parse(Buffer.from(data).toString()));
      }
    }
    // The leader adds a voter once it has caught up, and the response that says so may be on its way.
    const joining = this.#change?.outcome === 'pending' ? this.#joining : undefined;
    const present = this.#world.leader?.node.configuration.voters;
    if (joining && present?.every(({ id }) => id !== joining.id))
      found.push({ voters: [...present, joining] });
    return found;
  }

  #failDisk(node: SimNode): ReturnType<Fault> {
    const dice = this.#dice;
    const kind = dice.pick(['any', 'any', 'write', 'sync', 'rename', 'syncDirectory'] as const);
    const code = kind === 'write' || kind === 'any' ? dice.pick(['EIO', 'ENOSPC']) : 'EIO';
    const nth = Math.floor(dice.spread(1, kind === 'any' ? 20 : 5));
    this.#world.scheduler.note(`the disk of ${nameOf(node.member)} will fail ${kind} with ${code}`);
    this.#world.failDisk(node, { kind, nth, code, always: dice.percent(30) });
    return () => this.#world.start(node);
  }

  /** Adds or removes a wanted voter. */
  #changeWanted(): void {
    const { nodes } = this.#world;
    const outside = nodes.filter(({ id }) => !this.#wanted.has(id));
    const grows = this.#wanted.size < 3 ? this.#dice.percent(80) : this.#dice.percent(40);
    if (grows && outside.length > 0) this.#wanted.add(this.#dice.pick(outside).id);
    else if (this.#wanted.size > 1) this.#wanted.delete(this.#dice.pick([...this.#wanted]));
    this.#world.scheduler.note(`wanted voters: ${[...this.#wanted].sort().join(', ')}`);
  }

  #transfer(): void {
    const leader = this.#world.leader;
    const to = this.#dice.pick(this.#world.nodes).id;
    if (leader === undefined) return;
    const asked = { kind: 'transfer', node: leader.self.id, what: `to ${to}`, data: undefined } as const;
    this.#world.ask(asked, () => leader.transfer(to));
  }

  #administer(): void {
    const waitMs = ADMINISTER_MS * this.#dice.between(0.5, 1.5);
    this.#world.scheduler.schedule(
      waitMs,
      'client',
      () => 'the administrator checks the voters',
      () => {
        this.#restartFailed();
        this.#changeVoters();
        this.#administer();
      },
    );
  }

  /** Restarts voters that have failed, such as after a disk error. */
  #restartFailed(): void {
    for (const node of this.#world.nodes) {
      if (node.state === 'down' && (this.#isOver || this.#dice.percent(30))) this.#world.start(node);
    }
  }

  /** Takes one step towards the wanted voters. */
  #changeVoters(): void {
    const leader = this.#world.leader;
    if (leader === undefined || this.#change?.outcome === 'pending') return;
    const { voters } = leader.node.configuration;
    // A voter that has lost its directory leaves first, because it cannot confirm any other change.
    const lost = voters.find((voter) => !isSameMember(this.#world.node(voter.id).member, voter));
    const leaving = lost ?? voters.find(({ id }) => !this.#wanted.has(id));
    const coming = [...this.#wanted].find((id) => !voters.some((voter) => voter.id === id));
    // New voters join before others leave, so that there are always enough.
    if (coming !== undefined && lost === undefined) this.#add(leader, this.#world.node(coming));
    else if (leaving !== undefined) this.#remove(leader, leaving);
  }

  #add(leader: Voter, { member }: SimNode): void {
    const asked = { kind: 'add', node: leader.self.id, what: nameOf(member), data: undefined } as const;
    this.#joining = member;
    this.#change = this.#world.ask(asked, () => leader.addVoter(member));
  }

  #remove(leader: Voter, member: { readonly id: number; readonly directoryId: string }): void {
    const asked = { kind: 'remove', node: leader.self.id, what: nameOf(member), data: undefined } as const;
    this.#joining = undefined;
    this.#change = this.#world.ask(asked, () => leader.removeVoter(member));
  }
}

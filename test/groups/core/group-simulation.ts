import { FakeClock } from '../../engine/coordinator/environment-fixtures.ts';
import { Dice } from '../../sim/dice.ts';
import { GroupChecker } from './group-checker.ts';
import { GROUP } from './group-fixtures.ts';
import { type PlantedFault, SimulatedLog } from './simulated-log.ts';
import {
  PARTITIONS,
  REBALANCE_MS,
  SESSION_MS,
  SimulatedMember,
  STATIC_SESSION_MS,
} from './simulated-member.ts';

const STEP_MS = 100;
const FAULTS_MS = 120_000;
const QUIET_MS = STATIC_SESSION_MS + 4 * REBALANCE_MS;
const SLACK_MS = 2_000;
/** As long as only static members are missing, a rebalance waits until their sessions end. */
const JOINING_MAX_MS = STATIC_SESSION_MS + REBALANCE_MS + SLACK_MS;
const SYNCING_MAX_MS = REBALANCE_MS + SLACK_MS;
const MAX_MEMBERS = 6;

/** A group whose members and coordinators fail for two minutes and then recover. Returns what went wrong. */
export class GroupSimulation {
  readonly checker = new GroupChecker();
  readonly #clock = new FakeClock();
  readonly #dice: Dice;
  readonly #log: SimulatedLog;
  #members: SimulatedMember[] = [];
  #instances = 0;

  constructor(seed: number, fault?: PlantedFault) {
    this.#dice = new Dice(seed);
    this.#log = new SimulatedLog(this.#clock, this.#dice.fork(), fault);
  }

  run(): readonly string[] {
    for (let ms = 0; ms < FAULTS_MS; ms += STEP_MS) {
      if (this.#dice.percent(4)) this.#disturb();
      this.#step();
    }
    this.#log.areFaultsOver = true;
    if (this.#members.length === 0) this.#add();
    for (let ms = 0; ms < QUIET_MS; ms += STEP_MS) this.#step();
    this.#checkEnd();
    return this.checker.faults;
  }

  #step(): void {
    this.#clock.advance(STEP_MS);
    const { shard } = this.#log;
    if (shard === undefined) return;
    for (const [partition, offset] of this.checker.acknowledgedOffsets) {
      const committed = shard.offsets.committed(GROUP, 't', partition)?.offset ?? -1;
      if (committed < offset)
        this.checker.fail(
          `offset ${offset} of partition ${partition} was acknowledged, and is now ${committed}`,
        );
    }
    const group = shard.classicGroups.get(GROUP);
    const limits = {
      joining: JOINING_MAX_MS,
      syncing: SYNCING_MAX_MS,
      empty: Infinity,
      stable: Infinity,
      dead: 0,
    };
    if (group !== undefined && this.#clock.nowMs() - group.sinceMs > limits[group.state])
      this.checker.fail(`the group has been ${group.state} for too long`);
  }

  #disturb(): void {
    const member = this.#dice.pick(this.#members);
    const kind = this.#dice.below(7);
    if (member === undefined || (kind < 2 && this.#members.length < MAX_MEMBERS)) this.#add();
    else if (kind === 2) this.#log.failOver();
    else if (kind === 3) member.stall(this.#dice.below(3 * SESSION_MS));
    else this.#end(member, kind);
  }

  #add(): void {
    const instanceId = this.#dice.percent(40) ? `i${++this.#instances}` : null;
    this.#members.push(new SimulatedMember(this.#world, instanceId));
  }

  #end(member: SimulatedMember, kind: number): void {
    this.#members = this.#members.filter((each) => each !== member);
    if (kind === 4) member.leave();
    else member.die();
    // A static member may restart before its session ends, or after.
    if (kind === 6 && member.instanceId !== null)
      this.#clock.schedule(this.#dice.below(2 * SESSION_MS), () =>
        this.#members.push(new SimulatedMember(this.#world, member.instanceId)),
      );
  }

  get #world() {
    const { checker } = this;
    return { clock: this.#clock, dice: this.#dice.fork(), log: this.#log, checker };
  }

  /** Once the faults are over, all members that are alive share all partitions. */
  #checkEnd(): void {
    const group = this.#log.shard?.classicGroups.get(GROUP);
    if (group?.state !== 'stable') this.checker.fail(`the group ends ${group?.state}`);
    if (group?.members.size !== this.#members.length)
      this.checker.fail(`the group has ${group?.members.size} members, ${this.#members.length} are alive`);
    const owned = this.#members.flatMap(({ partitions }) => partitions).sort();
    if (owned.join() !== Array.from({ length: PARTITIONS }, (_, partition) => partition).join())
      this.checker.fail(`the members own the partitions ${owned.join()}`);
  }
}

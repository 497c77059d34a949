import type { PlantedFault } from '../planted-faults.ts';

/** Faults that the simulation of groups must find. */
export const groupFaults: readonly PlantedFault[] = [
  {
    name: 'a member gets a partition that another one has',
    seed: 3,
    module: 'groups/core/consumer/reconcile',
    find: 'if (isFree(topicId, partition))',
    replace: 'if (true)',
  },
  {
    name: 'a partition is free before its member has given it up',
    seed: 12,
    module: 'groups/core/consumer/reconcile',
    find: 'if (hasAny(owned, revoking))',
    replace: 'if (false)',
  },
  {
    name: 'a member hears of its partitions before that is committed',
    seed: 18,
    module: 'groups/core/record-writer',
    find: 'this.#append(records, (error, atMs) => {',
    replace:
      "for (const each of waiting.splice(0)) each('NONE', nowMs);\n        this.#append(records, (error, atMs) => {",
  },
  {
    name: 'a record of a group that could not be written is forgotten',
    seed: 37,
    module: 'groups/core/record-writer',
    find: "error !== 'NONE' && latest !== undefined",
    replace: 'false',
  },
  {
    name: 'a new coordinator forgets which partitions the members have',
    seed: 1,
    module: 'groups/core/consumer/consumer-group',
    find: 'progresses.get(member.id) ?? JUST_JOINED',
    replace: 'JUST_JOINED',
  },
  {
    name: 'a member that was removed can still commit',
    seed: 16,
    module: 'groups/core/consumer/consumer-group',
    find: "const member = this.#members.get(memberId);\n        if (member === undefined)\n            return 'UNKNOWN_MEMBER_ID';\n        const { assigned, revoking",
    replace:
      "const member = this.#members.get(memberId);\n        if (member === undefined)\n            return 'NONE';\n        const { assigned, revoking",
  },
  {
    name: 'a new coordinator gives a member topics that it may not see',
    seed: 1,
    module: 'groups/core/consumer/consumer-group',
    find: 'hasForbidden(member, this.targetOf(member.id), topics, mayDescribe)',
    replace: 'false',
  },
];

// Fields that several messages share.
import { array, int8, int32, nullableString, string, struct, uuid } from './schema/fields.ts';

/** The filter that selects access rules. */
export const aclFilter = {
  resourceTypeFilter: int8(),
  resourceNameFilter: nullableString(),
  patternTypeFilter: int8({ from: 1, default: 3 }),
  principalFilter: nullableString(),
  hostFilter: nullableString(),
  operation: int8(),
  permissionType: int8(),
};

/** The resource of an access rule. */
export const aclResource = {
  resourceType: int8(),
  resourceName: string(),
  patternType: int8({ from: 1, default: 3 }),
};
export const permission = { principal: string(), host: string(), operation: int8(), permissionType: int8() };

/** The partitions of a member, in descriptions of groups. */
export const assignment = struct({
  topicPartitions: array(struct({ topicId: uuid(), topicName: string(), partitions: array(int32()) })),
});

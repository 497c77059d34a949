import type { ScramCredential } from '../common/types.ts';
import type { AlterUser, AnswerTo, CreateAcls, DeleteAcls } from '../core/metadata/commands.ts';
import type { AccessRules } from '../shared/control-messages.ts';
import type { Metadata } from './metadata/metadata.ts';

/** The users and access rules in the metadata: who may log in, and do what. */
export class Access {
  readonly #metadata: Metadata;

  constructor(metadata: Metadata) {
    this.#metadata = metadata;
  }

  get rules(): AccessRules {
    return { acls: this.#metadata.image.acls() };
  }

  get userNames(): string[] {
    return this.#metadata.image.userNames();
  }

  credentialsOf(user: string): readonly ScramCredential[] {
    return this.#metadata.image.user(user);
  }

  change<Each extends AlterUser | CreateAcls | DeleteAcls>(
    command: Each,
    limitMs: number,
  ): Promise<AnswerTo<Each>> {
    return this.#metadata.submit(command, limitMs);
  }
}

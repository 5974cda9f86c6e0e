import type { Model } from './model.ts';

export type VersionedInput =
  { readonly type: 'read' } | { readonly type: 'set'; readonly basedOn: number; readonly value: string };

/** For a `set`, `isDone` is false if the version did not match. Nothing was changed in that case. */
export type VersionedOutput =
  | { readonly type: 'read'; readonly version: number; readonly value: string }
  | { readonly type: 'set'; readonly isDone: boolean };

/**
 * Models a compare-and-set register, such as a StoreSvr's set map (SetSets and GetSets). A `set` succeeds only if it
 * names the current version, and then increments the version. Use one register for each key. The state is the string
 * `version value`.
 */
export function versionedRegister(initial: {
  readonly version: number;
  readonly value: string;
}): Model<string, VersionedInput, VersionedOutput> {
  return {
    initial: textOf(initial.version, initial.value),
    isReadOnly: (input, output) => input.type === 'read' || (output.type === 'set' && !output.isDone),
    step(state, input, output) {
      if (input.type === 'read') {
        return output === undefined || (output.type === 'read' && textOf(output.version, output.value) === state)
          ? state
          : undefined;
      }
      const isCurrent = Number.parseInt(state, 10) === input.basedOn;
      if (output !== undefined && (output.type !== 'set' || output.isDone !== isCurrent)) return undefined;
      return isCurrent ? textOf(input.basedOn + 1, input.value) : state;
    },
  };
}

function textOf(version: number, value: string): string {
  return `${version} ${value}`;
}

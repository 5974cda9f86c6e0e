/** Returns a pattern for the titles that contain `only`, and none of the texts in `except`. */
export function selectionOf({ only = '', except = [] }: { only?: string; except?: readonly string[] }): RegExp {
  const exclusions = except.map((text) => `(?!.*${RegExp.escape(text)})`);
  return new RegExp(`^${exclusions.join('')}.*${RegExp.escape(only)}`);
}

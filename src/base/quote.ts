/** Greek and Cyrillic letters that fonts draw like Latin ones. */
const LOOKALIKES = 'ΑΒΕΖΗΙΚΜΝΟΡΤΥΧικνορυЅІЈАВЕКМНОРСТУХаеорсухѕіјһӏԁԛԝ';
const SEEMINGLY_LATIN = new RegExp(`^[\\p{Script=Latin}${LOOKALIKES}]+$`, 'u');
const LEGIBLE = /^(?!\p{Default_Ignorable_Code_Point})[\p{L}\p{M}\p{N}\p{Emoji_Presentation}]$/u;
/** Every valid key is shorter, and so is shown whole. */
const NAME_CHARS_MAX = 600;

/**
 * Returns a user's text, such as a key, whole and as a JSON string on one line. Words of any script stay readable, but
 * a character that is invisible or resembles another is written as `\uXXXX`, so that different texts look different.
 */
export function quote(text: string): string {
  if (/^[ -~]*$/.test(text)) return JSON.stringify(text);
  const isComposed = text === text.normalize('NFC');
  return JSON.stringify(text).replaceAll(/[\p{L}\p{M}]+|[^ -~]/gu, (word) => {
    const seemsLatin = SEEMINGLY_LATIN.test(word);
    return word.replaceAll(/[^ -~]/gu, (char) => {
      const isAmbiguous = !isComposed || char !== char.normalize('NFKC') || (seemsLatin && LOOKALIKES.includes(char));
      return isAmbiguous || !LEGIBLE.test(char) ? escapeUnits(char) : char;
    });
  });
}

/** Returns a text as it is if it is one plain word or path, and otherwise like quote(). */
export function quoteIfNeeded(text: string): string {
  const quoted = quote(text);
  return /^"[^\s\\]+"$/.test(quoted) ? text : quoted;
}

/** Puts a text into single quotes, as messages do with names, unless it needs the escapes of quote(). */
export function quoteName(text: string): string {
  if (text.length > NAME_CHARS_MAX) return `${quoteName(text.slice(0, NAME_CHARS_MAX))}...`;
  const quoted = quote(text);
  return quoted === `"${text.replaceAll('"', '\\"')}"` && !text.includes("' ") ? `'${text}'` : quoted;
}

/** Writes each UTF-16 code unit as `\uXXXX`. */
export function escapeUnits(text: string): string {
  return text.replaceAll(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Returns the UTF-8 encoding of a text, with one character for each byte. */
export function bytesOf(text: string): string {
  return isAscii(text) ? text : Buffer.from(text).toString('latin1');
}

/** Most keys and ids are short and ASCII. This loop costs far less than the native calls that would encode them. */
function isAscii(text: string): boolean {
  for (let at = 0; at < text.length; at++) if (text.charCodeAt(at) >= 0x80) return false;
  return true;
}

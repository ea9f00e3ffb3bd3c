// Writes commands for a shell.

/** A terminal would take these as keys, or hide them. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;
const ESCAPED = new RegExp(`${INVISIBLE.source}|['\\\\!]`, "gu");

/**
 * Invisible characters need `$'…'`, which bash, zsh and POSIX shells since 2024 have.
 * @param {string} word
 * @returns {string}
 */
export function quoted(word) {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  if (!INVISIBLE.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  return `$'${word.replace(ESCAPED, escaped)}'`;
}

/**
 * @param {string} letter
 * @returns {string}
 */
function escaped(letter) {
  if (letter === "\n") return "\\n";
  return Array.from(new TextEncoder().encode(letter), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
}

/**
 * @param {string} verb
 * @param {string[]} operands
 * @param {...[string, string | undefined]} options Those without a value are left out.
 * @returns {string}
 */
export function command(verb, operands, ...options) {
  const given = /** @type {[string, string][]} */ (options.filter(([, value]) => value));
  if ([...operands, ...given.flat()].some((word) => word.includes("\0"))) return "# No command: an argument cannot contain a NUL character.";
  const flags = given.map(([name, value]) => `--${name}${value.startsWith("-") ? "=" : " "}${quoted(value)}`);
  const words = operands.some((word) => /^-./s.test(word)) ? [...flags, "--", ...operands.map(quoted)] : [...operands.map(quoted), ...flags];
  return ["balsa", verb, ...words].join(" ");
}

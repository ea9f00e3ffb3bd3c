// Says where typed text stops being JSON, and what belongs there. The messages of parsers differ between browsers, and are
// written for programmers of parsers.

const SPACE = /[ \t\r\n]*/y;
const SPACE_AND_COMMENTS = /(?:[ \t\r\n]+|\/\/.*|\/\*[^]*?\*\/)*/y;
const TOKEN = /"(?:[^"\\\p{Cc}]|[\x7f-\x9f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null|[{}[\],:]/uy;

const VALUE = "a value, such as a number or text in double quotes";
const NAME = "a name in double quotes";
const COLON = "a colon";
const SEPARATOR = "a comma";
const END = "nothing more";

/**
 * @param {RegExp} pattern
 * @param {string} text
 * @param {number} position
 * @returns {string}
 */
function matchAt(pattern, text, position) {
  pattern.lastIndex = position;
  return pattern.exec(text)?.[0] ?? "";
}

/**
 * @param {string} text
 * @param {boolean} [allowsComments] Avro schemas may have them.
 * @returns {string | undefined} The first mistake, if there is one.
 */
export function jsonMistake(text, allowsComments = false) {
  try {
    JSON.parse(text);
    return undefined;
  } catch {
    return findMistake(text, allowsComments);
  }
}

/**
 * @param {string} text
 * @param {boolean} allowsComments
 * @returns {string | undefined}
 */
function findMistake(text, allowsComments) {
  /** @type {string[]} */
  const closers = [];
  let expected = VALUE;
  let previous = "";
  for (let position = 0; ; position += previous.length) {
    position += matchAt(allowsComments ? SPACE_AND_COMMENTS : SPACE, text, position).length;
    if (expected === END && position === text.length) return undefined;
    const token = matchAt(TOKEN, text, position);
    const next = advance(expected, previous, token, closers);
    if (!next) return describe(text, position, expected === SEPARATOR ? `${SEPARATOR} or ${closers.at(-1)}` : expected);
    expected = next;
    previous = token;
  }
}

/**
 * @param {string} expected
 * @param {string} previous
 * @param {string} token
 * @param {string[]} closers The brackets that are still to come. It updates them.
 * @returns {string | undefined} What is expected after the token, if that fits.
 */
function advance(expected, previous, token, closers) {
  const afterValue = () => (closers.length ? SEPARATOR : END);
  if (token === closers.at(-1) && (expected === SEPARATOR || previous === "{" || previous === "[")) {
    closers.pop();
    return afterValue();
  }
  if (expected === NAME && token.startsWith('"')) return COLON;
  if (expected === COLON && token === ":") return VALUE;
  if (expected === SEPARATOR && token === ",") return closers.at(-1) === "}" ? NAME : VALUE;
  if (expected !== VALUE || ["", "}", "]", ",", ":"].includes(token)) return undefined;
  if (token !== "{" && token !== "[") return afterValue();
  closers.push(token === "{" ? "}" : "]");
  return token === "{" ? NAME : VALUE;
}

/**
 * @param {string} text
 * @param {number} position
 * @param {string} expected
 * @returns {string}
 */
function describe(text, position, expected) {
  if (position === text.length) return `It ends too early. Add ${expected}.`;
  const lines = text.slice(0, position).split("\n");
  const place = `Line ${lines.length}, column ${lines[lines.length - 1].length + 1}`;
  const isBrokenText = text[position] === '"' && !matchAt(TOKEN, text, position);
  return isBrokenText ? `${place}: this text lacks its closing quote, or has a wrong escape.` : `${place} should have ${expected}.`;
}

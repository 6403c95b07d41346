// YAML as a tree. Every value stays text with its quotes, so that only the servers decide what it means.
import { Document, parseDocument, Scalar, visit } from "yaml";

export function parse(text: string): Document {
  const document: Document = parseDocument(text, { schema: "failsafe" });
  const [error] = document.errors;
  if (error) throw new Error(`The text is not valid YAML. ${error.message.trimEnd()}`);
  visit(document, {
    Alias(_, alias) {
      const target = alias.resolve(document);
      if (!target) throw new Error(`The text is not valid YAML. It has no anchor &${alias.source}.`);
      return target.clone() as typeof target;
    },
  });
  return document;
}

const style = { indentSeq: false, lineWidth: 0 };

/** Blocks cannot hold every text, such as one that has only blanks. */
function survives(scalar: Scalar) {
  const alone = new Document({ scalar }, { schema: "failsafe" });
  // The servers' parser takes a first tab for indentation, and has more line breaks than this one.
  const isPlain = /^\n* *\S/.test(String(scalar.value)) && !/[\u0085\u2028\u2029\ufeff]/.test(String(scalar.value));
  return isPlain && parse(alone.toString(style)).get("scalar") === scalar.value;
}

/** Servers print a file as one escaped string if it has a tab, or a space at the end of a line. This shows its lines. */
export function withLines(text: string) {
  if (!text.includes("\\n")) return text;
  const document = parse(text);
  let changed = false;
  visit(document, {
    Scalar(key, scalar) {
      if (key === "key" || scalar.type !== Scalar.QUOTE_DOUBLE || !String(scalar.value).includes("\n")) return;
      scalar.type = Scalar.BLOCK_LITERAL;
      changed = true;
    },
  });
  return changed ? print(document) : text;
}

/** In the servers' style. A text of several lines gets double quotes if it would change otherwise. */
export function print(document: Document) {
  visit(document, {
    Scalar(_, scalar) {
      if (String(scalar.value).includes("\n") && !survives(scalar)) scalar.type = Scalar.QUOTE_DOUBLE;
    },
  });
  return document.toString({ ...style, doubleQuotedAsJSON: true });
}

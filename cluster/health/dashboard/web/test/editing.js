// The editor's merge, and its text of a Secret.
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSync } from "esbuild";
import { parse as load } from "yaml";

const contents = ["document", "merge", "secrets"].map((name) => `export * from "./src/data/${name}";`).join("");
const [bundle] = buildSync({
  stdin: { contents, resolveDir: "." },
  bundle: true,
  format: "esm",
  write: false,
}).outputFiles;
const { parse, print, Merger, withLines, withText, withBase64 } = await import(
  `data:text/javascript;base64,${Buffer.from(bundle?.text ?? "").toString("base64")}`
);

/** @param {string[]} texts the base, mine and theirs */
function merge(texts, winner = "mine", byLines = true) {
  const [base, mine, theirs] = texts.map(parse);
  const merger = new Merger(winner, byLines);
  mine.contents = merger.merge(base.contents, mine.contents, theirs.contents);
  return { text: print(mine), conflicts: merger.conflicts };
}

/** The base, mine, theirs, the result with my values, and the conflicts. @type {Record<string, string[]>} */
const merges = {
  "fields side by side": ["{a: 1, b: 1}", "{a: 2, b: 1}", "{a: 1, b: 3}", "{a: 2, b: 3}"],
  "the same change": ["{a: 1, b: 1}", "{a: 2, b: 2}", "{a: 2, b: 1}", "{a: 2, b: 2}"],
  "one field": ["{a: 1, b: 1}", "{a: 2, b: 1}", "{a: 3, b: 3}", "{a: 2, b: 3}", "a"],
  "one new field": ["{a: 1}", "{n: 2, a: 1}", "{a: 1, n: 3}", "{a: 1, n: 2}", "n"],
  "a removal and a change": ["{a: 1, b: 1}", "{b: 1}", "{a: 3, b: 1}", "{b: 1}", "a"],
  "a removal beside a change": ["{a: 1, b: 1}", "{b: 1}", "{a: 1, b: 3}", "{b: 3}"],
  "a new map": ["{}", "{m: {a: 1}}", "{m: {b: 1}}", "{m: {a: 1, b: 1}}"],
  "the last label goes": ["{labels: {a: 1}}", "{labels: {a: 1, b: 2}}", "{}", "{labels: {b: 2}}"],
  "a removed map that is changed": ["{m: {a: 1}}", "{m: {a: 1, b: 2}}", "{}", "{m: {a: 1, b: 2}}", "m"],
  "named items that have moved": [
    "e: [{name: a, v: 1}]",
    "e: [{name: a, v: 2}, {name: m}]",
    "e: [{name: t}, {name: a, v: 1, w: 3}]",
    "e: [{name: t}, {name: a, v: 2, w: 3}, {name: m}]",
  ],
  "one new item in two places": [
    "e: [{name: a}]",
    "e: [{name: n, v: 2}, {name: a}]",
    "e: [{name: a}, {name: n, v: 3}]",
    "e: [{name: a}, {name: n, v: 2}]",
    "e[n].v",
  ],
  "a new order": [
    "e: [{name: a}, {name: b}]",
    "e: [{name: b}, {name: a}]",
    "e: [{name: a, v: 3}, {name: b}]",
    "e: [{name: b}, {name: a, v: 3}]",
  ],
  "arguments side by side": ["l: [a, b, c]", "l: [x, b, c]", "l: [a, y, c, z]", "l: [x, y, c, z]"],
  "one argument": ["l: [a, b]", "l: [x, b]", "l: [y, z]", "l: [x, z]", "l[0]"],
  "two new arguments in one place": ["l: [a]", "l: [a, x]", "l: [a, y]", "l: [a, x]", "l"],
  "an item without a name": ["l: [{a: 1, b: 1}]", "l: [{a: 2, b: 1}]", "l: [{a: 1, b: 3}]", "l: [{a: 2, b: 3}]"],
  "lines of a file": ['f: "a\\nb\\n"', 'f: "x\\nb\\n"', 'f: "a\\ny\\n"', 'f: "x\\ny\\n"'],
  "one line of a file": ['f: "a\\nb\\n"', 'f: "x\\nb\\n"', 'f: "y\\nb\\n"', 'f: "x\\nb\\n"', "f"],
  "one line, beside their new line": [
    'f: "a=1\\nb\\n"',
    'f: "a=2\\nb\\n"',
    'f: "a=3\\nn=1\\nb\\n"',
    'f: "a=2\\nn=1\\nb\\n"',
    "f",
  ],
  "one line, after their new line": [
    'f: "a=1\\nb\\n"',
    'f: "a=2\\nb\\n"',
    'f: "n=1\\na=3\\nb\\nz\\n"',
    'f: "n=1\\na=2\\nb\\nz\\n"',
    "f",
  ],
  "one line, beside their deletion": [
    'f: "a=1\\nb=1\\nc\\n"',
    'f: "a=1\\nb=2\\nc\\n"',
    'f: "b=3\\nc\\n"',
    'f: "b=2\\nc\\n"',
    "f",
  ],
  "two new lines in one place": ['f: "a\\n"', 'f: "a\\nm=1\\n"', 'f: "a\\nt=1\\n"', 'f: "a\\nt=1\\nm=1\\n"'],
  "one new setting with two values": ['f: "a\\n"', 'f: "a\\nn=1\\n"', 'f: "b\\nn=2\\n"', 'f: "b\\nn=1\\n"', "f"],
  "one new setting, and their second": [
    'f: "a\\n"',
    'f: "a\\nn=1\\n"',
    'f: "a\\nn=2\\nt=1\\n"',
    'f: "a\\nn=1\\nt=1\\n"',
    "f",
  ],
  "their new line between two changes": [
    'f: "h=a\\np=80\\n"',
    'f: "h=c\\np=80\\n"',
    'f: "h=b\\nt=on\\np=81\\n"',
    'f: "h=c\\nt=on\\np=81\\n"',
    "f",
  ],
  "a new line in a deleted block": ['f: "a\\n{\\n}\\n"', 'f: "a\\n"', 'f: "a\\n{\\nn\\n}\\n"', 'f: "a\\n"', "f"],
  "one argument, beside their new one": ["l: [a=1, b]", "l: [a=2, b]", "l: [a=3, n, b]", "l: [a=2, n, b]", "l[0]"],
  "an anchor": ["{a: 1, b: 1, c: 1}", "{a: &x 2, b: *x, c: 1}", "{a: 1, b: 1, c: 3}", "{a: 2, b: 2, c: 3}"],
};
for (const [name, [base = "", mine = "", theirs = "", result = "", ...conflicts]] of Object.entries(merges)) {
  test(`merge: ${name}`, () => {
    const merged = merge([base, mine, theirs]);
    assert.deepEqual([load(merged.text), merged.conflicts], [load(result), conflicts]);
    if (conflicts.length === 0) assert.equal(merge([base, mine, theirs], "theirs").text, merged.text);
  });
}

test("their values win only the conflicts", () => {
  assert.deepEqual(load(merge(["{a: 1, b: 1}", "{a: 2, b: 2}", "{a: 3, b: 1}"], "theirs").text), { a: 3, b: 2 });
});

test("a merge leaves each value as it was written", () => {
  const values = 'mode: 0644\nbig: 9007199254740993\nday: 2030-01-01\nport: "80"\n"on": yes\nnone: null\nempty: {}\n';
  assert.equal(merge([`a: 1\nb: 1\n`, `a: 2\nb: 1\n${values}`, "a: 1\nb: 3\n"]).text, `a: 2\nb: 3\n${values}`);
});

test("a file with a tab or a trailing space is shown as its lines, and keeps every byte", () => {
  assert.equal(withLines('data:\n  f: "all: \\n\\techo\\n"\n'), "data:\n  f: |\n    all: \n    \techo\n");
  const parts = ["a", " ", "\n", "\t", "\r", "#", "\u2028"];
  for (const a of parts) {
    for (const b of parts) {
      for (const c of parts) {
        for (const d of parts) {
          const f = `${a}${b}\n${c}${d}`;
          assert.deepEqual(load(withLines(`l:\n- f: ${JSON.stringify(f)}\n`)), { l: [{ f }] });
        }
      }
    }
  }
});

test("changes of different lines all stay, in either order", () => {
  let seed = 1;
  const random = (/** @type {number} */ n) => {
    seed = (seed * 48271) % 2147483647;
    return seed % n;
  };
  for (let round = 0; round < 300; round++) {
    /** The lines of the base, mine, theirs and the result. @type {string[][]} */
    const versions = [[], [], [], []];
    for (let i = 0; i < 8; i++) {
      const was = [`key${i} = old`];
      const now = [was, [`key${i} = new`], [], [...was, `added${i}`]][random(4)] ?? was;
      const isMine = random(2) === 0;
      for (const [n, lines] of [was, isMine ? now : was, isMine ? was : now, now].entries()) {
        versions[n]?.push(...lines, `# ${i}`);
      }
    }
    const texts = versions.map((lines) => `f: ${JSON.stringify(lines.join("\n"))}`);
    const merged = merge(texts.slice(0, 3));
    assert.deepEqual([load(merged.text), merged.conflicts], [load(texts[3] ?? ""), []]);
  }
});

test("every value of a Secret comes back byte for byte", () => {
  const parts = [
    "a",
    " ",
    "\n",
    "\r",
    "\t",
    "'",
    '"',
    "\\",
    "#",
    ": ",
    "- ",
    "|",
    "ü",
    "🐑",
    "\u2028",
    "\0",
    "---",
    "0",
  ];
  const values = [Buffer.from([0xff, 0xfe]), Buffer.from("\ufeffa"), Buffer.from("")];
  for (const a of parts) for (const b of parts) for (const c of parts) values.push(Buffer.from(a + b + c));
  for (const value of values) {
    const data = { key: value.toString("base64") };
    const text = withText(`data:\n  key: "${data.key}"\nkind: Secret\n`);
    assert.deepEqual(load(withBase64(text, text)), { data, kind: "Secret" }, text);
  }
});

test("what is typed into a Secret is text, and never taken for base64", () => {
  const base = withText("data:\n  binary: //4=\n  password: b2xk\n");
  assert.deepEqual(load(base), { data: { binary: "//4=" }, stringData: { password: "old" } });
  for (const typed of ["Passw0rd1234", "007", "true", "b2xk"]) {
    const { data } = load(withBase64(base.replace("'old'", typed), base));
    assert.deepEqual(data, { binary: "//4=", password: btoa(typed) });
  }
  assert.throws(() => withBase64(base.replace("//4=", "Passw0rd1234"), base), /data\.binary: .*stringData/);
  for (const typed of ["[a]", "!a", "&a", "#a", "a #b"]) {
    assert.throws(() => withBase64(base.replace("'old'", typed), base), /stringData\.password must be text/, typed);
  }
  assert.throws(() => withBase64(base.replace("'old'", "'"), base), /not valid YAML/);
});

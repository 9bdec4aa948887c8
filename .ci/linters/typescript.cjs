// Lints TypeScript files with the rules of typescript-eslint that use types, and prints the type errors of some of them.
//
// new_files.py starts it, and writes {"linted": [PATH...], "typed": [PATH...]} to its input. All files are compiled with the
// same options, so a file does not have to belong to a tsconfig.json. This is CommonJS, because only `require` uses NODE_PATH.

const { readFileSync } = require("node:fs");
const { join, resolve } = require("node:path");
const { ESLint } = require("eslint");
const ts = require("typescript");
const { configs } = require("typescript-eslint");

const COMPILER_OPTIONS = {
  target: "ES2023",
  lib: ["ES2024", "DOM", "DOM.Iterable", "DOM.AsyncIterable"],
  module: "Preserve",
  moduleDetection: "force",
  jsx: "react-jsx",
  jsxImportSource: "preact",
  typeRoots: [join(process.env.NODE_PATH, "@types")],
  types: ["node"],
  strict: true,
  noUncheckedIndexedAccess: true,
  allowImportingTsExtensions: true,
  allowJs: true,
  noEmit: true,
};

// These rules report correct code if a type is not known. The console generates the types of the HTTP API from a running
// server, so they can be missing here. The rule `no-explicit-any` still applies.
const RULES_OFF = [
  "no-redundant-type-constituents",
  "no-unnecessary-type-assertion",
  "no-unsafe-argument",
  "no-unsafe-assignment",
  "no-unsafe-call",
  "no-unsafe-member-access",
  "no-unsafe-return",
  "restrict-template-expressions",
];

async function main() {
  const { linted, typed } = JSON.parse(readFileSync(0, "utf8"));
  const { options } = ts.convertCompilerOptionsFromJson(COMPILER_OPTIONS, process.cwd());
  const host = ts.createCompilerHost(options, true);
  const program = ts.createProgram(linted.map((path) => resolve(path)), options, host);

  const typeErrors = typed.flatMap((path) => program.getSemanticDiagnostics(program.getSourceFile(resolve(path))));
  process.stdout.write(ts.formatDiagnostics(typeErrors, host));

  const rules = Object.fromEntries(RULES_OFF.map((name) => [`@typescript-eslint/${name}`, "off"]));
  rules["@typescript-eslint/no-unused-vars"] = ["error", { argsIgnorePattern: "^_", destructuredArrayIgnorePattern: "^_" }];
  const eslint = new ESLint({
    overrideConfigFile: true,
    overrideConfig: [...configs.recommendedTypeChecked, { languageOptions: { parserOptions: { programs: [program] } }, rules }],
  });
  const results = await eslint.lintFiles(linted);
  const formatter = await eslint.loadFormatter();
  process.stdout.write(await formatter.format(results));

  const hasFindings = typeErrors.length > 0 || results.some((result) => result.messages.length > 0);
  process.exitCode = hasFindings ? 1 : 0;
}

void main();

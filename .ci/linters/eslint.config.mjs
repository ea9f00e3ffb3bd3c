import js from "@eslint/js";
import globals from "globals";

const page = ["src/http/page/**"];

export default [
  js.configs.recommended,
  { files: page, languageOptions: { globals: globals.browser } },
  { files: ["**/*"], ignores: page, languageOptions: { globals: globals.node } },
];

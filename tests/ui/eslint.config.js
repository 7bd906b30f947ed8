// ESLint's rules for the web UI and its tests. Paths are relative to the top of the repository.

import js from "@eslint/js";
import globals from "globals";

const MARKUP = "/innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML/";
const message = "Users' text must stay text: render it with the `html` tag.";

export default [
  { ignores: ["api/ui/vendor/"] },
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ["error", "always", { null: "ignore" }],
      "max-len": ["error", { code: 100 }],
      "max-lines": ["error", 400],
      "max-lines-per-function": ["error", 70],
      "no-eval": "error",
      "no-restricted-syntax": [
        "error",
        { selector: `Identifier[name=${MARKUP}]`, message },
        { selector: `TemplateElement[value.raw=${MARKUP}]`, message },
      ],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["api/ui/**"], languageOptions: { globals: globals.browser } },
  // Functions that a test passes to the page run in the browser.
  { files: ["tests/ui/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];

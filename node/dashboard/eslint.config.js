import js from "@eslint/js";

export default [
  { ignores: ["pages/vendor", "generated"] },
  js.configs.recommended,
  // The type checker finds undefined names.
  { rules: { "no-undef": "off", eqeqeq: ["error", "smart"], "prefer-const": "error" } },
];

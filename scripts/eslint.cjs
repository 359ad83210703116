// The ESLint configuration of scripts/check-scripts.
module.exports = [
  require("@eslint/js").configs.recommended,
  // tsc checks these names against the browser's API.
  { files: ["**/console/assets/*.js"], languageOptions: { sourceType: "script" }, rules: { "no-undef": "off" } },
];

// The ESLint configuration of scripts/check-scripts.
module.exports = [require("@eslint/js").configs.recommended];

// `bindings/test lint` installs these packages, and lints the console's newer scripts.
module.exports = [
  require('@eslint/js').configs.recommended,
  { languageOptions: { globals: { document: 'readonly' } } },
];

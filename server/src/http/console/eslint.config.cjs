// `bindings/test lint` installs these packages, and lints the console's scripts.
const globals = `AbortController AbortSignal Option ResizeObserver URL URLSearchParams addEventListener clearTimeout devicePixelRatio document
  fetch getComputedStyle history location matchMedia performance sessionStorage setInterval setTimeout`;

module.exports = [
  require('@eslint/js').configs.recommended,
  { languageOptions: { globals: Object.fromEntries(globals.split(/\s+/).map((name) => [name, 'readonly'])) } },
];

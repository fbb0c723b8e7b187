// typescript-eslint needs the API of TypeScript 6, so package.json installs that version beside the `tsc` of TypeScript 7.
import js from '@eslint/js';
import ts from 'typescript-eslint';

export default [{ ignores: ['dist'] }, js.configs.recommended, ...ts.configs.strict];

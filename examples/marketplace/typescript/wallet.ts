// The wallet of entities.py. Money is a whole number of cents, and a decimal string in JSON.
import type { EntityType } from './entities.js';

export function parseMoney(text: string): bigint {
  const [, whole, cents = ''] = /^(\d+)(?:\.(\d{1,2}))?$/.exec(text) ?? [];
  if (whole === undefined) throw new Error(`${text} is not an amount`);
  return BigInt(whole + cents.padEnd(2, '0'));
}

export function formatMoney(cents: bigint): string {
  if (cents < 0n) return `-${formatMoney(-cents)}`;
  return `${cents / 100n}.${String(cents % 100n).padStart(2, '0')}`;
}

export const credited = (cents: bigint) => ({ Credited: { amount: formatMoney(cents) } });
export const debited = (cents: bigint) => ({ Debited: { amount: formatMoney(cents) } });

/** The name and the value of an object's field, if it has exactly one. */
function onlyField(value: unknown): [string?, unknown?] {
  const [first = [], ...others] = Object.entries(value ?? {});
  return others.length === 0 ? first : [];
}

export const wallet: EntityType<bigint> = {
  kind: 'wallet',
  initial: 0n,
  apply(balance, change) {
    const [name, fields] = onlyField(change);
    const [field, amount] = onlyField(fields);
    if (field === 'amount' && typeof amount === 'string') {
      if (name === 'Credited') return balance + parseMoney(amount);
      if (name === 'Debited') return balance - parseMoney(amount);
    }
    throw new Error(`${JSON.stringify(change)} is not a change of a wallet`);
  },
};

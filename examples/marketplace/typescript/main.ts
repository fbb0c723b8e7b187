// node dist/main.js URL…: runs commands from standard input on the marketplace's wallets. Each URL is that of a node.
import { readFileSync } from 'node:fs';
import { argv, env, stdin } from 'node:process';
import { createInterface } from 'node:readline';

import { Declined, Entities } from './entities.js';
import { Log } from './log.js';
import { credited, debited, formatMoney, parseMoney, wallet } from './wallet.js';

const nodes = argv.length > 2 ? argv.slice(2) : ['http://127.0.0.1:7480'];
const token = env.WALTZ_TOKEN_FILE && readFileSync(env.WALTZ_TOKEN_FILE, 'utf8').trim();
const wallets = new Entities(new Log(nodes, 'marketplace', token), wallet);

/** It has the name and the fingerprint of a deposit in api.py, so that either program may repeat the other's. */
function deposit(owner: string, id: string, amount: bigint): Promise<void> {
  const name = { request: `deposit/${owner}/${id}`, fingerprint: formatMoney(amount) };
  return wallets.decide([owner], name, () => [[credited(amount)]]);
}

function transfer(from: string, id: string, to: string, amount: bigint): Promise<void> {
  const name = { request: `transfer/${from}/${id}`, fingerprint: `${to} ${formatMoney(amount)}` };
  return wallets.decide([from, to], name, (balance) => {
    if (balance < amount) throw new Declined('not enough money');
    return [[debited(amount)], [credited(amount)]];
  });
}

async function execute(line: string): Promise<string> {
  const [command, owner = '', id = '', third = '', fourth = ''] = line.split(' ');
  if (command === 'deposit') await deposit(owner, id, parseMoney(third));
  else if (command === 'transfer') await transfer(owner, id, third, parseMoney(fourth));
  else if (command !== 'balance') throw new Error('unknown command');
  return `balance ${formatMoney(await wallets.read(owner))}`;
}

for await (const line of createInterface(stdin)) {
  const failed = (error: Error) => `${error instanceof Declined ? 'declined' : 'failed'}: ${error.message}`;
  console.log(await execute(line).catch(failed));
}

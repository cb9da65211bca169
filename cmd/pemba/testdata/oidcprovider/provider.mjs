// Runs oidc-provider with its default settings and forms, plus the device flow, clients and people.
// It prints its address, and ends with its standard input.
//
// POST /people/NAME sets the claims of a person; null disables them.
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import Provider, { errors } from 'oidc-provider';

const server = createServer();
server.keepAliveTimeout = 0; // so that no connection is closed while a client reuses it
await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
const issuer = `http://127.0.0.1:${server.address().port}`;

const people = new Map();
const client = {
  application_type: 'native',
  redirect_uris: ['http://127.0.0.1/callback'],
  grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
};
const handle = new Provider(issuer, {
  clients: [
    { ...client, client_id: 'public', token_endpoint_auth_method: 'none' },
    { ...client, client_id: 'confidential', client_secret: 'secret' },
  ],
  features: { deviceFlow: { enabled: true } },
  claims: { email: ['email', 'email_verified'], groups: ['groups'] },
  findAccount(_, sub) {
    if (!people.get(sub)) throw new errors.AccessDenied('the person is disabled');
    return { accountId: sub, claims: () => ({ sub, ...people.get(sub) }) };
  },
}).callback();

server.on('request', async (request, response) => {
  if (!request.url.startsWith('/people/')) return handle(request, response);
  people.set(request.url.slice('/people/'.length), await json(request));
  response.end();
});
process.stdin.on('end', () => process.exit()).resume();
console.log(issuer);

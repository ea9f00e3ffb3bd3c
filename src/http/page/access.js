// The view of users, roles, ACLs, quotas and issuers. A user who may not describe the cluster sees only its own.

import { call } from "./connection.js";
import { h, patch, size } from "./dom.js";
import { fromBase64, toText } from "./entries.js";
import { listCard, poll } from "./loaded.js";

const word = (constant) => constant.toLowerCase().replaceAll("_", "-");
const column = (title, field, classes = "long") => [title, (row) => row[field] || null, classes];

function rule({ subject, denies, permission: { kind, operation, is_prefix: isPrefix, ...range } }) {
  const [name, end] = [range.name, range.end].map((bytes) => toText(fromBase64(bytes)));
  const names = isPrefix ? `${name}*` : end === "\0" ? `from ${name}` : end ? `from ${name} up to ${end}` : name;
  return { subject, effect: denies ? "deny" : "allow", operation: word(operation), resource: kind === "CLUSTER" ? "cluster" : `${word(kind)} ${names}` };
}

function quota({ user, client_id: client, produce_bytes_per_second: produce, consume_bytes_per_second: consume }) {
  const name = (entity) => (!entity ? "(all together)" : entity.is_default ? "(each by default)" : entity.name);
  const rate = (bytes) => bytes && `${size(+bytes)}/s`;
  return { user: name(user), client: name(client), produce: rate(produce), consume: rate(consume) };
}

export function accessView() {
  const state = h("p.dim");
  const users = listCard("Users", [column("User", "name"), column("Roles", "roles"), column("Password", "password", "")], "There are no users. See `balsa user --help`.");
  const roles = listCard("Roles", [column("Role", "name"), column("Members", "members")], "There are no roles.");
  const rules = listCard("ACLs", [column("For", "subject"), column("Effect", "effect", ""), column("Operation", "operation", ""), column("On", "resource")], "There are no ACLs. See `balsa grant --help`.");
  const issuers = listCard("Issuers", [column("Issuer", "name"), column("URL", "url"), column("Audiences", "audiences")], "There are no identity providers. See `balsa issuer --help`.");
  const quotas = listCard("Quotas", [column("User", "user"), column("Client id", "client"), column("Produce", "produce", "number"), column("Consume", "consume", "number")], "There are no quotas. See `balsa quota --help`.");

  function show(access) {
    const enforced = (isOn) => (isOn ? "enforced" : "not enforced");
    const members = new Map(["root", ...access.roles].map((role) => [role, []]));
    for (const user of access.users) for (const role of user.roles) members.get(role)?.push(user.name);
    for (const issuer of access.issuers) for (const { group, role } of issuer.roles) members.get(role).push(`group ${group} of ${issuer.name}`);
    if (!members.get("root").length) members.delete("root");
    issuers.show(access.issuers.map(({ name, url, audiences }) => ({ name, url, audiences: audiences.join(", ") })));
    patch(state, `Permissions are ${enforced(access.is_on_for_keys)} on keys, and ${enforced(access.is_on_for_rest)} on everything else.`);
    users.show(access.users.map(({ name, roles, has_password: has }) => ({ name, roles: roles.join(", "), password: has ? "yes" : "no" })));
    roles.show([...members].map(([name, users]) => ({ name, members: users.join(", ") })));
    rules.show(access.rights.map(rule));
  }

  const polls = [
    poll(() => call("DescribeAccess"), show, (failure) => [users, roles, rules, issuers].forEach((list) => list.fail(failure.cloneNode(true)))),
    poll(() => call("ListQuotas"), (all) => quotas.show(all.quotas.map(quota)), quotas.fail),
  ];
  return { title: "Access", elements: [state, h("div.pair", users.element, roles.element), rules.element, quotas.element, issuers.element], show: () => polls.forEach((refresh) => refresh()) };
}

// ldes-client against published categories, and the headers that caches need.
"use strict";

const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { equal, main, soon, that } = require("../node/scenario");

const LIBRARY = path.join(process.env.NODE_PACKAGES, "../ldes/node_modules/ldes-client/dist/lib/client.js");
const LEAF_POSITIONS = 256;
const BRANCH_POSITIONS = 65_536;

const range = (from, to) => Array.from({ length: to - from }, (_, index) => from + index);
const value = (quads, predicate) => quads.find((quad) => quad.predicate.value === predicate)?.object.value;
const data = (member) => JSON.parse(value(member.quads, "urn:daybook:event:data"));
const sorted = (members) => members.map(data).sort((a, b) => a - b);

function publish(server, configs = {}) {
  return server.json("POST", "/topics", { name: server.name, configs: { "daybook.streams": "true", "daybook.ldes": "true", ...configs } });
}

function append(server, values, category = server.name) {
  return server.json("POST", `/streams/${category}-1`, values.map((each) => ({ type: "counted", data: each })));
}

// Appends to another category until the next position is `before` less than a multiple of `width`. Returns that position.
async function skipTo(server, width, before = 0) {
  const end = ((await server.json("GET", "/all?from=end")).last_position ?? -1) + 1;
  const count = width - ((end + before) % width);

  for (let left = count; left > 0; left -= 5000) await append(server, Array(Math.min(left, 5000)).fill(-1), `${server.name}other`);
  await server.json("DELETE", `/topics/${server.name}other`);
  return end + count;
}

async function open(server, config, order) {
  process.env.LOG_LEVEL ??= "error";
  const { replicateLDES } = await import(LIBRARY);
  return replicateLDES({ url: `${server.url}/ldes/${server.name}`, ...config }, order);
}

async function replicate(server, config, order) {
  const [client, members, pages] = [await open(server, config, order), [], []];
  client.on("fragment", (page) => pages.push(page));

  await soon(client.stream().pipeTo(new WritableStream({ write: (member) => members.push(member) })), "the end of the run");
  await client.clientStateManager.close();
  return { members, pages };
}

main({
  async ldes_resume(server) {
    const statePath = fs.mkdtempSync(path.join(os.tmpdir(), "daybook-ldes-"));
    server.close = async () => fs.rmSync(statePath, { recursive: true });
    await publish(server);
    await skipTo(server, LEAF_POSITIONS, 5);
    await append(server, range(0, 10));
    // With parallel requests, the client can end before it has stored that a page is complete.
    const first = await replicate(server, { statePath, concurrentFetches: 1 });
    equal(range(0, 10), sorted(first.members), "the first run");

    await append(server, [10]);
    await append(server, [-1], `${server.name}hidden`);
    await skipTo(server, BRANCH_POSITIONS, 5);
    await append(server, range(11, 20));
    const second = await replicate(server, { statePath });
    equal(range(10, 20), sorted(second.members), "the second run");

    const complete = first.pages.filter((page) => page.immutable).map((page) => page.url);
    that(complete.length > 0 && !second.pages.some((page) => complete.includes(page.url)), "complete pages are read once");
    that(second.pages.length < 10, "pages without events of the category are not linked");

    await append(server, [20]);
    await server.json("POST", `/topics/${server.name}/trim`, { before: 20 });
    equal([20], sorted((await replicate(server, { statePath })).members), "the run after a trim");
  },

  async ldes_follow(server) {
    await publish(server);
    await skipTo(server, LEAF_POSITIONS, 2);
    // The client's polls can overlap. Two parallel requests for one page then both emit its new member.
    const reader = (await open(server, { polling: true, pollInterval: 50, concurrentFetches: 1 })).stream().getReader();
    server.close = () => reader.cancel();

    for (const number of range(0, 4)) {
      await append(server, [number]);
      equal(number, data((await soon(reader.read(), "a new member")).value), "the next member");
    }
  },

  async ldes_ordered(server) {
    await publish(server, { "message.timestamp.type": "LogAppendTime" });
    for (const number of range(0, 4)) {
      await append(server, [number]);
      await skipTo(server, LEAF_POSITIONS);
    }

    const { members } = await replicate(server, {}, "ascending");
    equal(range(0, 4), sorted(members), "the members");
    that(members.slice(1).every((member, index) => member.timestamp >= members[index].timestamp), "the times ascend");
  },

  async ldes_context(server) {
    await publish(server, { "daybook.ldes.context": JSON.stringify({ "@vocab": "https://schema.org/", id: "@id" }) });
    const sent = [{ id: "https://example.org/1", name: "Ann" }, { id: 5, name: "invalid" }, { name: { "@context": 1 } }, "text"];
    await append(server, sent);

    const version = (member) => value(member.quads, "urn:daybook:event:version");
    const members = (await replicate(server)).members.sort((a, b) => version(a) - version(b));
    equal(sent, members.map(data), "the literals");
    const triples = members.flatMap((member) => member.quads.filter((quad) => quad.graph.equals(member.id)));
    equal([["https://example.org/1", "https://schema.org/name", "Ann"]], triples.map((quad) => [quad.subject.value, quad.predicate.value, quad.object.value]), "the graphs");
  },

  async ldes_retention(server) {
    await publish(server, { "retention.ms": "3600000" });
    await append(server, [0]);
    await append(server, [1]);
    await server.json("POST", `/topics/${server.name}/trim`, { before: 1 });

    const { members, pages } = await replicate(server);
    equal([1], members.map(data), "the members");
    const root = pages[0].data.getQuads();
    equal("PT3600S", value(root, "https://w3id.org/ldes#fullLogDuration"), "the duration");
    equal(value(members[0].quads, "http://purl.org/dc/terms/created"), value(root, "https://w3id.org/ldes#startingFrom"), "the start");
  },

  async ldes_large_events(server) {
    await publish(server);
    const from = await skipTo(server, LEAF_POSITIONS);
    for (const each of ["x".repeat(4_300_000), "x".repeat(4_300_000), 2]) await append(server, [each]);

    const versions = (page) => page["dcterms:isPartOf"]["tree:member"].map((member) => member["daybook:version"]);
    const first = await server.json("GET", `/ldes/${server.name}/${from}-${from + LEAF_POSITIONS}`);
    const rest = await server.json("GET", `/ldes/${server.name}/${first["tree:relation"][0]["tree:node"]["@id"]}`);
    // Later scenarios of other clients read all events.
    await server.json("DELETE", `/topics/${server.name}`);
    equal([[0, 1], [2]], [first, rest].map(versions), "the versions on each page");
  },

  async ldes_caching(server) {
    const from = await skipTo(server, LEAF_POSITIONS);
    const get = (headers, page = `${from}-${from + LEAF_POSITIONS}`) => fetch(`${server.url}/ldes/${server.name}/${page}`, { headers });
    await append(server, [0]);
    equal(404, (await get()).status, "a category that is not published");

    await server.json("PATCH", `/topics/${server.name}/configs`, { "daybook.ldes": "true" });
    const { headers } = await get();
    const known = { "if-none-match": `"other", W/${headers.get("etag")}` };
    equal(["public, no-cache", 304], [headers.get("cache-control"), (await get(known)).status], "an open page");

    await skipTo(server, LEAF_POSITIONS);
    const complete = await get(known);
    equal(["public, max-age=86400, immutable", 200], [complete.headers.get("cache-control"), complete.status], "a complete page");
    for (const page of ["256-0", "0-0", "0-512", "0-18446744073709551615", "x"]) equal(404, (await get({}, page)).status, page);
  },
}, require("../node/http_server"));

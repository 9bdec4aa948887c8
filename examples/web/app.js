// The page of a customer. It gets a token from the sign-in service, and everything else from Daybook.

import { Daybook } from "./daybook.js";

const SEARCH =
  "SELECT product, note, status, placed FROM orders " +
  "WHERE to_tsvector('english', concat_ws(' ', product, note)) @@ websearch_to_tsquery('english', $1) OR $1 <% product";

const element = (selector) => document.querySelector(selector);
const getSession = async () => (await fetch("session")).json();

const session = await getSession();
element(session.token ? "main" : "#sign-in").hidden = false;
if (session.token) start();

function start() {
  const daybook = new Daybook({ url: session.daybook, accessToken: async () => (await getSession()).token });
  const form = element("#order");
  element("#customer").textContent = session.name;

  // The query does not name the customer. The row policy adds that condition on the server.
  const orders = daybook.subscribe(
    {
      query: "SELECT product, note, status, placed FROM orders WHERE status <> $1",
      parameters: ["collected"],
      compare: (a, b) => Date.parse(b.placed) - Date.parse(a.placed),
    },
    ({ rows, status, error }) => {
      showRows("#orders", rows, ["product", "note", "status"]);
      element("#status").className = status;
      element("#status").textContent = { live: "Live", connecting: "Reconnecting…", failed: error?.message }[status];
    },
  );
  daybook.subscribe({ query: "SELECT * FROM leaderboard", compare: (a, b) => b.revenue - a.revenue }, ({ rows }) =>
    showRows("#leaderboard", rows, ["product", "orders", "revenue"]),
  );
  daybook.subscribe({ query: "SELECT * FROM products", compare: (a, b) => a.price - b.price }, ({ rows }) => {
    const option = ({ name, price }) => new Option(`${name} (€${price})`, name, false, name === form.product.value);
    form.product.replaceChildren(...rows.map(option));
  });

  // The results of a search are live too, and the same policy applies.
  let search;
  element("#search").oninput = ({ target }) => {
    search?.close();
    showRows("#found", [], []);
    if (!target.value.trim()) return;
    search = daybook.subscribe(
      { query: SEARCH, parameters: [target.value], compare: (a, b) => Date.parse(b.placed) - Date.parse(a.placed) },
      ({ rows, error }) => {
        showRows("#found", rows, ["product", "note", "status"]);
        element("#problem").textContent = error?.message;
      },
    );
  };

  form.onsubmit = async (event) => {
    event.preventDefault();
    form.send.disabled = true;
    form.outcome.value = "";
    try {
      const insert = "INSERT INTO orders (customer, product, note) VALUES (current_user, $1, $2)";
      const { token } = await daybook.execute(insert, [form.product.value, form.note.value || null]);
      await orders.waitFor(token);
      form.note.value = "";
      form.outcome.value = "Thank you!";
    } catch (error) {
      form.outcome.value = error.message;
    }
    form.send.disabled = false;
  };
}

function showRows(selector, rows, columns) {
  const body = element(selector);
  body.replaceChildren();
  for (const row of rows) {
    const line = body.insertRow();
    for (const column of columns) line.insertCell().textContent = row[column];
  }
}

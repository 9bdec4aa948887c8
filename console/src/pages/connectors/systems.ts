// The systems that sources and sinks connect to, and the fields of their forms. A form has fields only for the usual
// options. The user can add any other option by its name.

export type Values = Record<string, string>;

export interface OptionField {
  name: string;
  label: string;
  placeholder?: string;
  hint?: string;
  required?: boolean;
  pattern?: string;
  /** Pairs of a value and its title. The first value must be empty, which leaves the option at its default. */
  options?: [string, string][];
}

export interface System {
  title: string;
  address: OptionField[];
  /** Turns the fields of `address` into options, if they are not options themselves. */
  combine?: (values: Values) => Values;
  secret: OptionField;
  /** The fields of a source. A database has the list of its tables instead. */
  source?: OptionField[] | "tables";
  /** The options with which `PREVIEW SOURCE` tests only the connection. */
  testOptions?: Values;
  sink?: {
    /** An example of the option `targets` of a connection. */
    targets: string;
    fields: OptionField[];
    /** Replaces `fields` for all tables of a source. */
    severalTables?: OptionField[];
  };
}

const USER = { name: "user", label: "User" };
const PASSWORD = { name: "password", label: "Password" };
const DATABASE = { name: "database", label: "Database" };
const TOPIC = required("topic", "Target topic", "shop.totals");

export const TOPIC_FIELDS = [TOPIC];

/** By the kind in `daybook.connections`. */
export const SYSTEMS: Record<string, System> = {
  postgres: {
    title: "PostgreSQL",
    address: [
      ...server("5432"),
      { ...DATABASE, required: true },
      { ...USER, required: true },
      databaseTls("verify-full"),
    ],
    combine: (values) => ({ connection: url("postgresql", values, "sslmode") }),
    secret: PASSWORD,
    source: "tables",
    sink: {
      targets: "reports.*",
      fields: [
        {
          ...required("table", "Target table", "reports.totals"),
          hint: "The schema and the table, quoted as in SQL. A missing table is created.",
        },
      ],
      severalTables: [{ name: "schema", label: "Target schema", placeholder: "The same as in the source" }],
    },
  },
  mysql: {
    title: "MySQL or MariaDB",
    address: [
      ...server("3306"),
      { ...DATABASE, placeholder: "All" },
      { ...USER, required: true },
      databaseTls("verify"),
    ],
    combine: (values) => ({ connection: url("mysql", values), tls: values.tls ?? "" }),
    secret: PASSWORD,
    source: "tables",
  },
  kafka: {
    title: "Kafka",
    address: [
      required("brokers", "Brokers", "kafka-1:9092, kafka-2:9092"),
      {
        name: "tls",
        label: "TLS",
        options: [
          ["", "On, except for localhost"],
          ["true", "On"],
          ["false", "Off"],
        ],
      },
      USER,
      {
        name: "sasl_mechanism",
        label: "SASL mechanism",
        options: [
          ["", "SCRAM-SHA-512"],
          ["SCRAM-SHA-256", "SCRAM-SHA-256"],
          ["PLAIN", "PLAIN"],
        ],
      },
    ],
    secret: PASSWORD,
    source: [
      { name: "topics", label: "Topics", placeholder: "All", hint: "Names or patterns, as in orders, payments.*" },
      { name: "groups", label: "Groups whose offsets are copied", placeholder: "All" },
    ],
    testOptions: { exclude_topics: "*" },
    sink: { targets: "shop.*", fields: [TOPIC] },
  },
  kurrentdb: {
    title: "KurrentDB",
    address: [
      ...server("2113"),
      USER,
      {
        name: "tls",
        label: "TLS",
        options: [
          ["", "On"],
          ["false", "Off"],
        ],
      },
    ],
    combine: (values) => ({ connection: url("kurrentdb", values, "tls") }),
    secret: PASSWORD,
    source: [{ name: "exclude", label: "Prefixes of streams to omit", placeholder: "None" }],
  },
  opensearch: {
    title: "OpenSearch",
    address: [required("url", "URL", "https://search:9200"), USER],
    secret: PASSWORD,
    sink: { targets: "shop-*", fields: [required("index", "Target index", "shop-products")] },
  },
  redis: {
    title: "Redis or Valkey",
    address: [required("url", "URL", "redis://cache:6379"), USER],
    secret: PASSWORD,
    sink: {
      targets: "shop:*",
      fields: [
        {
          name: "prefix",
          label: "Prefix of the keys",
          placeholder: "shop:totals:",
          hint: "For a view, or a table with a key.",
        },
        { name: "stream", label: "Target stream", hint: "For a topic, or an append-only table." },
      ],
    },
  },
  clickhouse: {
    title: "ClickHouse",
    address: [required("url", "URL", "https://clickhouse:8443"), USER],
    secret: PASSWORD,
    sink: {
      targets: "shop.*",
      fields: [{ ...DATABASE, placeholder: "default" }, required("table", "Target table", "totals")],
    },
  },
  iceberg: {
    title: "Iceberg",
    address: [
      required("catalog", "URL of the catalog", "https://catalog/api/catalog"),
      { name: "warehouse", label: "Warehouse" },
      { name: "client_id", label: "Client id" },
    ],
    secret: { name: "client_secret", label: "Client secret" },
    sink: { targets: "shop.*", fields: [required("table", "Target table", "shop.orders")] },
  },
  files: {
    title: "Files",
    address: [
      { name: "endpoint", label: "S3 endpoint", placeholder: "That of AWS" },
      { name: "region", label: "Region", placeholder: "us-east-1" },
      { name: "access_key_id", label: "Access key id" },
    ],
    secret: { name: "secret_access_key", label: "Secret access key" },
    sink: {
      targets: "s3://lake/shop/*",
      fields: [
        required("path", "Path", "s3://lake/shop/orders"),
        {
          name: "format",
          label: "Format",
          options: [
            ["", "Parquet"],
            ["csv", "CSV"],
            ["json", "JSON Lines"],
          ],
        },
      ],
    },
  },
  webhook: {
    title: "Webhook",
    address: [required("url", "URL", "https://shop.example/hooks")],
    secret: { name: "secret", label: "Signing secret" },
    sink: { targets: "shop/*", fields: [{ name: "path", label: "Path below the URL", placeholder: "None" }] },
  },
};

export function systemTitle(kind: string): string {
  return SYSTEMS[kind]?.title ?? kind;
}

function required(name: string, label: string, placeholder: string): OptionField {
  return { name, label, placeholder, required: true };
}

function server(port: string): OptionField[] {
  return [
    { ...required("host", "Host", "db.example.com"), pattern: "[\\w.\\-]+|\\[[\\da-fA-F:.]+\\]" },
    { name: "port", label: "Port", placeholder: port, pattern: "\\d+" },
  ];
}

function databaseTls(verified: string): OptionField {
  return {
    name: "tls",
    label: "TLS",
    options: [
      ["", "Verified, except for localhost"],
      [verified, "Required and verified"],
      ["require", "Required, not verified"],
      ["disable", "Off"],
    ],
  };
}

function url(scheme: string, { user, host, port, database, tls }: Values, tlsParameter?: string): string {
  const parts = [
    user && `${encodeURIComponent(user)}@`,
    host,
    port && `:${port}`,
    database && `/${encodeURIComponent(database)}`,
    tls && tlsParameter && `?${tlsParameter}=${tls}`,
  ];
  return `${scheme}://${parts.join("")}`;
}

// Builds dist/, which the server embeds. File names are fixed, and all addresses are relative to the page.

import { appendFileSync, readFileSync } from "node:fs";
import { defineConfig, type Plugin } from "vite";

const server = process.env.DAYBOOK_URL ?? "http://127.0.0.1:2113";

const licenses = "assets/licenses.txt";

// Vite collects only the licenses of scripts.
const fontLicense: Plugin = {
  name: "font-license",
  writeBundle({ dir }) {
    const text = readFileSync("node_modules/@fontsource-variable/inter/LICENSE", "utf8");
    appendFileSync(`${dir}/${licenses}`, `\n## Inter (OFL-1.1)\n\n${text}`);
  },
};

export default defineConfig({
  plugins: [fontLicense],
  base: "./",
  worker: { format: "es", rolldownOptions: { output: { entryFileNames: "assets/[name].js" } } },
  build: {
    assetsInlineLimit: 0,
    modulePreload: false,
    reportCompressedSize: false,
    license: { fileName: licenses },
    rolldownOptions: {
      preserveEntrySignatures: "allow-extension",
      output: {
        entryFileNames: "assets/console.js",
        chunkFileNames: "assets/[name].js",
        assetFileNames: ({ names: [name = ""] }) => {
          if (name.endsWith(".css")) return "assets/console.css";
          return name.endsWith(".woff2") ? "assets/inter.woff2" : "assets/[name][extname]";
        },
      },
    },
  },
  server: {
    host: "127.0.0.1",
    fs: { allow: [".", "../clients/typescript"] },
    // Every path that is not one of Vite's own belongs to the API.
    proxy: { "^/(?!$|\\?|@|src/|assets/|node_modules/)": { target: server } },
  },
});

// The entry point of the console.

import { render } from "preact";
import "uplot/dist/uPlot.min.css";
import { App } from "./shell/app";
import { finishSingleSignOn } from "./shell/single-sign-on";
import "./styles/base.css";
import "./styles/shell.css";
import "./styles/controls.css";
import "./styles/content.css";
import "./styles/pages.css";

void finishSingleSignOn().then(() => render(<App />, document.getElementById("console")!));

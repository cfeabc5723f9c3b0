// Removes the button that creates a rule when the form below it changes.

import { $, on } from "./dom.js";
import { lapse } from "./preview.js";

on($("#rule"), "input", lapse);

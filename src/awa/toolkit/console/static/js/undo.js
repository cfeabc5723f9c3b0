// Removes the button that submits an undo when the choice of its jobs changes.

import { $, on } from "./dom.js";
import { lapse } from "./preview.js";

on($("#undo-which"), "input", lapse);

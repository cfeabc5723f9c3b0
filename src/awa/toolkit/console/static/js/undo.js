// Removes the button that submits an undo when the choice of its jobs changes.

import { $, on } from "./dom.js";
import { addOptions, lapse } from "./preview.js";

on($("#undo-which"), "input", lapse);
on($("#undo-which form"), "formdata", ({ formData }) => addOptions(formData));

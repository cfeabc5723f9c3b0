// Connects a preview with the form that asks for it: an edit removes the button that confirms the
// preview, and the next preview keeps what was typed into this one.

import { $, on } from "./dom.js";
import { addOptions, addOptionsToLinks, lapse } from "./preview.js";

const form = $("form[data-previews]");

on(form, "input", lapse);
on(form, "formdata", ({ formData }) => addOptions(formData));
if (form) addOptionsToLinks("#check a[href]", form.getAttribute("action"));

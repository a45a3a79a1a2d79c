import { storedCell } from "./cell";

/** One of system, light and dark. */
export const theme = storedCell("theme", "system");

const apply = () => (document.documentElement.dataset.theme = theme.value);
theme.watch(apply);
apply();

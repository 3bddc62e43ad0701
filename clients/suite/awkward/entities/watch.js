export { commands } from "./lib/bare.js";

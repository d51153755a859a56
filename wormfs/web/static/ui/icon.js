// Line icons on a grid of 24 units. They are decoration: a text or a label always says the same.
import { html } from "../core/view.js";

const CIRCLE = "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z";
const PATHS = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  nodes: "M3 4h18v6H3zM3 14h18v6H3zM7 7h.1M7 17h.1",
  clients: "M5 5h14v10H5zM2 19h20",
  files: "M3 5h6l2 3h10v11H3z",
  s3: "M4 6c0-3 16-3 16 0S4 9 4 6l2 13c1 2 11 2 12 0l2-13",
  credits: "M4 7h16v12H4zM4 7l12-3v3M20 11h-5v4h5",
  snapshots: `${CIRCLE}M12 7v5l3 2`,
  mirrors: "M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4",
  retention: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  integrity: "M12 3l8 3v6c0 4-3 8-8 9-5-1-8-5-8-9V6zM9 12l2 2 4-4",
  performance: "M3 12h4l3-7 4 14 3-7h4",
  access: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  alerts: "M6 16v-6a6 6 0 0 1 12 0v6l2 2H4zM10 21h4",
  file: "M6 3h8l5 5v13H6zM14 3v5h5",
  picture: "M4 5h16v14H4zM4 16l5-5 5 5 2-2 4 3M15 9h.1",
  link: "M9 15l6-6M11 6l2-2a5 5 0 0 1 7 7l-2 2M13 18l-2 2a5 5 0 0 1-7-7l2-2",
  good: `${CIRCLE}M8 12l3 3 5-6`,
  warn: "M12 4l10 16H2zM12 10v4M12 17v.1",
  bad: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  info: `${CIRCLE}M12 11v5M12 8v.1`,
  upload: "M12 15V4M7 9l5-5 5 5M4 16v4h16v-4",
  download: "M12 4v11M7 10l5 5 5-5M4 16v4h16v-4",
  plus: "M12 5v14M5 12h14",
  close: "M6 6l12 12M18 6L6 18",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  move: "M4 20l1-5L16 4l4 4L9 19z",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  search: "M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM16 16l5 5",
  theme: "M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10z",
  logout: "M10 4H4v16h6M15 8l5 4-5 4M20 12H9",
};

export const Icon = ({ name }) =>
  html`<svg class="icon ${name}" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;

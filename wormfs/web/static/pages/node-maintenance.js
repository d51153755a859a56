// The button that begins and ends the maintenance of a server.
import { api, Problem } from "../core/api.js";
import { html } from "../core/view.js";
import { act, ask } from "../ui/dialogs.js";
import { Button } from "../ui/parts.js";

const TIMES = { 900: "15 minutes", 3600: "1 hour", 14400: "4 hours", 86400: "1 day" };

function begin(name) {
  const run = async ({ for_s, force }) => {
    const { verdict } = await api.post("/maintenance", { nodes: [name], for_s: +for_s, force });
    if (verdict.ok || force) return `${name} is in maintenance.`;
    const detail = `${name} is not ok to stop: ${verdict.reasons.join("; ")}`;
    throw new Problem({ detail, remedy: verdict.is_temporary ? "wait, or begin anyway" : "plan a downtime, and begin anyway" });
  };
  ask(`Maintenance of ${name}`, {
    text: "The cluster first checks that all files stay usable without this server. Then the master's role moves away, and repair and alerts wait.",
    fields: {
      for_s: { label: "Expires after", options: TIMES, value: 3600 },
      force: { label: "Begin even if it is not ok to stop", type: "checkbox" },
    },
    verb: "Begin",
    run,
  });
}

const end = (name) => act(api.delete("/maintenance", { nodes: [name] }), `The maintenance of ${name} has ended.`);

export function MaintenanceButton({ server: { name, maintenance } }) {
  const [verb, run] = maintenance ? ["End maintenance", end] : ["Maintenance", begin];
  return html`
    <${Button} needs="operate" kind="small" id="maintenance-of-${name}" label="${verb} of ${name}" onClick=${() => run(name)}>
      ${verb}
    <//>`;
}

// Select the rows of a list: all of them with the checkbox in the heading, or a range with the Shift key.
"use strict";
{
  // A theme's own actions.js fails without the theme's markup. It does nothing if it finds no checkbox of this class
  // while the page loads, so this script must follow the table.
  const rows = [...document.querySelectorAll("input.action-select")];
  for (const row of rows) row.classList.remove("action-select");
  addEventListener("DOMContentLoaded", () => rows.forEach((row) => row.classList.add("action-select")));

  const all = document.getElementById("action-toggle");
  const counters = [...document.querySelectorAll(".action-counter")];
  const noneSelected = counters[0]?.textContent;
  let previous = null;

  function showCount() {
    const count = rows.filter((row) => row.checked).length;
    for (const row of rows) row.closest("tr").classList.toggle("selected", row.checked);
    if (all) all.checked = count > 0 && count === rows.length;
    for (const counter of counters) counter.textContent = noneSelected.replace(/(?<!\d)0(?!\d)/, count);
  }

  function select(chosen, checked) {
    for (const row of chosen) row.checked = checked;
    showCount();
  }

  all?.addEventListener("click", () => select(rows, all.checked));
  rows.forEach((row, index) =>
    row.addEventListener("click", (event) => {
      const start = event.shiftKey ? (previous ?? index) : index;
      select(rows.slice(Math.min(start, index), Math.max(start, index) + 1), row.checked);
      previous = index;
    }),
  );
  addEventListener("pageshow", showCount); // The browser restores checkboxes after Back.
}

document.addEventListener("pgbroker:finished", (event) => {
  document.getElementById("download").hidden = event.detail.state !== "completed";
});

// django-unfold's "Filters" button is a link without an href, which the Tab key skips.
document.addEventListener("DOMContentLoaded", () => {
  for (const button of document.querySelectorAll("a.filter-open-button:not([href])")) {
    button.tabIndex = 0;
    button.role = "button";
    button.addEventListener("keydown", (event) => {
      if (event.key === "Enter" || event.key === " ") {
        event.preventDefault();
        button.click();
      }
    });
  }
});

// Marks the tables that hold sentences in three or more columns, and labels their cells for the phone's style.
for (const table of document.querySelectorAll('.md-typeset table:has(th:nth-child(3))')) {
  const cells = [...table.querySelectorAll('td')];
  if (!cells.some((cell) => cell.textContent.length > 50)) continue;
  table.dataset.stacked = '';
  for (const cell of cells) cell.dataset.label = table.rows[0].cells[cell.cellIndex].textContent;
}

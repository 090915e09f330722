name: nightly
cron: "0 2 * * *"
shell: bash
steps:
  fetch: {run: curl -fsSO https://example.org/data.csv, outputs: data.csv}
  count: {run: wc -l < data.csv, needs: fetch}

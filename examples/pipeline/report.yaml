name: report
shell: bash
steps:
  split: {run: ./split data.csv, inputs: [split, data.csv], outputs: [parts/*]}
  fit:   {run: "./fit {} > {}.out", inputs: [fit], each: "split:parts/*", outputs: ["{}.out"], cache: true, memory: 2G}
  merge: {run: cat parts/*.out > report.txt, needs: [fit], outputs: [report.txt]}

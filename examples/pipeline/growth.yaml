shell: bash
steps:
  fit:
    each: plants/*.csv
    inputs: fit
    run: ./fit {} > rates/{/.}.txt
    outputs: rates/{/.}.txt
    cache: true
  merge:
    needs: fit
    run: cat rates/*.txt | sort > growth.txt
    outputs: growth.txt

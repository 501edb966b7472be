// Ranks the results of the site's search. By itself, Sphinx gives the same score to every page that has one of the
// words in a heading, and then sorts by name. Here the page wins whose best heading has the most of them; among equals,
// the pages that explain come before those that list.
var Scorer = {
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: {},
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  score([page, , , , score]) {
    const stemmer = new Stemmer();
    const stems = (text) => new Set((text.toLowerCase().match(/\w+/g) ?? []).map((word) => stemmer.stemWord(word)));
    const asked = [...stems(new URLSearchParams(location.search).get("q") ?? "")];
    const { alltitles, docnames } = Search._index;
    const matches = Object.entries(alltitles)
      .filter(([, places]) => places.some(([number]) => docnames[number] === page))
      .map(([heading]) => stems(heading))
      .map((words) => asked.filter((stem) => words.has(stem)).length);
    return score + 20 * Math.max(0, ...matches) + (/^docs\/(guide|operations)\//.test(page) ? 10 : 0);
  },
};

// Searches the index that search.go writes. TestSiteInBrowser checks that both give the same results.
"use strict";

const maxResults = 5;
const maxPerPage = 2;
const minStem = 3;
const maxJoined = 64;
const minPrefix = 4;
const topicFactor = 2;
const shares = { exact: 100, joined: 50, prefix: 50, phrase: 40 };

const siteRoot = new URL(".", document.currentScript.src);
const field = document.querySelector("input[name=q]");
const panel = document.querySelector(".results");
let indexRequest; // made by the first search, so that reading a page does not download the index

function stemWord(index, word) {
  for (const step of index.suffixSteps) {
    for (const [suffix, replacement] of step) {
      const stem = word.slice(0, -suffix.length) + replacement;
      if (word.endsWith(suffix) && stem.length >= minStem) {
        word = stem;
        break;
      }
    }
  }
  return word;
}

function makePhrase(index, first, second) {
  return `${stemWord(index, first)} ${stemWord(index, second)}`;
}

function listScores(index, term) {
  return Object.entries(index.scores[term] ?? {});
}

// Returns each section's score for the best spelling of words[n].
function scoreWord(index, words, n) {
  const scores = new Map();
  const tryTerm = (term, share) => {
    for (const [position, score] of listScores(index, term)) {
      scores.set(position, Math.max(scores.get(position) ?? 0, share * score));
    }
  };

  const word = words[n];
  tryTerm(stemWord(index, word), shares.exact);
  for (const term of Object.keys(index.scores)) {
    if (word.length >= minPrefix && term.startsWith(word) && !term.includes(" ")) tryTerm(term, shares.prefix);
  }

  for (let cut = minStem; cut < word.length && word.length <= maxJoined; cut++) {
    tryTerm(makePhrase(index, word.slice(0, cut), word.slice(cut)), shares.exact);
  }
  if (n > 0) tryTerm(stemWord(index, words[n - 1] + word), shares.joined);
  if (n + 1 < words.length) tryTerm(stemWord(index, word + words[n + 1]), shares.joined);
  return scores;
}

function search(index, query) {
  const allWords = query.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
  const words = allWords.filter((word) => !index.stopWords.includes(word));

  const matches = new Map();
  for (const [n, word] of words.entries()) {
    const scores = scoreWord(index, words, n);
    for (const [position, score] of scores) {
      const match = matches.get(position) ?? { position: Number(position), sum: 0, coverage: 0 };
      match.sum += score;
      match.coverage += Math.ceil(10 * Math.log(1 + index.sections.length / scores.size));
      matches.set(position, match);
    }
    if (n === 0) continue;

    for (const [position, score] of listScores(index, makePhrase(index, words[n - 1], word))) {
      // A section can have the phrase only as a synonym, and neither of its words.
      if (matches.has(position)) matches.get(position).sum += shares.phrase * score;
    }
  }

  const topic = `${words.join(" ")} `;
  const weighTopic = (match) => (index.topics[match.position].startsWith(topic) ? topicFactor : 1);
  const rank = (match) => weighTopic(match) * match.sum * match.coverage;
  const order = [...matches.values()].sort((a, b) => rank(b) - rank(a) || a.position - b.position);

  const results = [];
  const perPage = new Map();
  for (const { position } of order) {
    const [page] = index.sections[position].reference.split("#");
    perPage.set(page, (perPage.get(page) ?? 0) + 1);
    if (perPage.get(page) <= maxPerPage) results.push(index.sections[position]);
  }
  return results.slice(0, maxResults);
}

function renderResult({ title, summary, address }) {
  const item = document.createElement("li");
  item.append(
    Object.assign(document.createElement("a"), { textContent: title, href: new URL(address, siteRoot) }),
    Object.assign(document.createElement("p"), { textContent: summary }),
  );
  return item;
}

function showResults(message, results) {
  panel.querySelector("[role=status]").textContent = message;
  panel.querySelector("ol").replaceChildren(...results.map(renderResult));
}

async function updateResults() {
  panel.hidden = field.value.trim() === "";
  if (panel.hidden) return;

  if (!indexRequest) {
    showResults("Searching…", []);
    const signal = AbortSignal.timeout(60_000);
    indexRequest = fetch(new URL("search.json", siteRoot), { signal }).then((response) => response.json());
  }

  let index;
  try {
    index = await indexRequest;
  } catch {
    indexRequest = undefined; // the next key tries again
    showResults("The search index did not load. Searching needs a web server, such as “shoal docs --web”.", []);
    return;
  }

  const query = field.value.trim();
  const results = search(index, query);
  showResults(results.length > 0 ? `Best matches for “${query}”:` : `Nothing matches “${query}”.`, results);
}

field.addEventListener("input", updateResults);
field.value = new URLSearchParams(location.search).get("q") ?? "";
updateResults();

// The list of pages is longer than the screen: bring the current page into view.
const currentLink = document.querySelector("[aria-current]");
if (currentLink) currentLink.parentElement.scrollTop = currentLink.offsetTop - innerHeight / 2;

// Searches the index that search.go writes. TestSiteInBrowser checks that both give the same results.
"use strict";

const maxResults = 5;
const maxPerPage = 2;
const minStem = 3;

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

function search(index, query) {
  const words = query.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? [];
  const stems = words.filter((word) => !index.stopWords.includes(word)).map((word) => stemWord(index, word));
  const phrases = stems.slice(1).map((stem, i) => `${stems[i]} ${stem}`);

  const matches = new Map();
  for (const term of new Set([...stems, ...phrases])) {
    for (const [position, score] of Object.entries(index.scores[term] ?? {})) {
      const match = matches.get(position) ?? { position: Number(position), sum: 0, words: 0 };
      match.sum += score;
      if (stems.includes(term)) match.words++;
      matches.set(position, match);
    }
  }

  const rank = (match) => match.sum * (1 + match.words);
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

package book

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/yuin/goldmark/v2/ast"
)

const (
	maxResults    = 5
	maxPerPage    = 2   // so that a matching title does not fill the results with one page
	summaryLength = 145 // in bytes: two lines
)

// A term's weight in a section is the sum of these, for each part that has the term.
const (
	titleWeight       = 1.2 // for the page's introduction
	headingWeight     = 1.1
	bodyWeight        = 1.0  // the limit for very many occurrences
	descriptionWeight = 0.4  // the page's name and its line in the table of contents, for the introduction
	linkWeight        = 0.3  // the labels of links to the section
	contextWeight     = 0.45 // the page's title, for its other sections
)

// These scale a page's scores against those of a guide. Most searches describe a symptom or ask how to do something.
const (
	troubleshootingFactor = 1.25
	referenceFactor       = 0.75
)

// synonymFactor scales the weight that a term passes to its synonyms, so that the word as typed counts for more.
const synonymFactor = 0.8

// The percentage of a term's score that counts, by how the term matches the query.
const (
	exactShare  = 100
	joinedShare = 50 // "healthcheck", for each word of "health check"
	prefixShare = 50 // "postgresql", for "postgres"
	phraseShare = 40 // two words in a row, in addition to their single scores
)

// topicFactor scales the rank of a section whose heading begins with the query, spelled as it was typed.
const topicFactor = 2

// maxTopicLevel is the level of the deepest heading that can get topicFactor.
const maxTopicLevel = 2

// minPrefix is the length from which a word also matches the longer words that begin with it.
const minPrefix = 4

// maxJoined is the length of the longest word that may be two words in one. Trying each cut takes quadratic time.
const maxJoined = 64

// The parameters of the ranking function BM25, which weighs the occurrences in a section's body. The penalty is
// below the usual 0.75, so that a key in a long table is still found.
const (
	saturation    = 1.2
	lengthPenalty = 0.5
)

// minStem is the number of bytes that must remain of a word when it loses a suffix.
const minStem = 3

// suffixSteps reduces the forms of an English word to one stem. Each step replaces the first suffix that matches.
var suffixSteps = [][][2]string{
	{{"ies", "y"}, {"ied", "y"}, {"ss", "ss"}, {"us", "us"}, {"s", ""}},
	{{"ically", "ic"}, {"ment", ""}, {"ing", ""}, {"ion", ""}, {"ed", ""}, {"ery", "er"}, {"ely", "e"}, {"ure", ""}},
	{{"e", ""}, {"gg", "g"}, {"nn", "n"}, {"pp", "p"}, {"tt", "t"}},
}

// Result is a section that a search has found.
type Result struct {
	Title     string `json:"title"`
	Summary   string `json:"summary"`
	Reference string `json:"reference"` // PAGE or PAGE#SECTION
	Address   string `json:"address"`   // below the site's root
}

// Index holds the score of each term for each section. The site has it as a JSON file, with the rules for reading a
// query, so that web/search.js finds what [Index.Search] finds.
type Index struct {
	Sections    []Result               `json:"sections"`
	Scores      map[string]map[int]int `json:"scores"` // by term, and by position in Sections
	Topics      []string               `json:"topics"` // by position in Sections; see describeTopic
	StopWords   []string               `json:"stopWords"`
	SuffixSteps [][][2]string          `json:"suffixSteps"`
}

// BuildIndex indexes the sections of all pages.
func (b *Book) BuildIndex() *Index {
	x := &Index{Scores: map[string]map[int]int{}, StopWords: strings.Fields(stopWords), SuffixSteps: suffixSteps}
	descriptions := map[*page]string{}
	for _, c := range b.listChapters() {
		for _, e := range c.entries {
			descriptions[e.page] += " " + e.description
		}
	}

	sections := b.listSearchedSections()
	bodies := make([][]string, len(sections))
	averageLength := 0.0
	for i, s := range sections {
		x.Sections = append(x.Sections, describeSection(s))
		x.Topics = append(x.Topics, x.describeTopic(s))
		bodies[i] = x.splitTerms(s.page.plainText(s.blocks...))
		averageLength += float64(len(bodies[i])) / float64(len(sections))
	}

	weights := make([]map[string]float64, len(sections))
	sectionsWith := map[string]int{}
	linkLabels := b.collectLinkLabels(sections)
	synonyms := mapSynonyms()
	for i, s := range sections {
		weights[i] = weighBody(bodies[i], averageLength)
		x.addWeight(weights[i], linkLabels[x.Sections[i].Reference], linkWeight)
		if s.isIntroduction() {
			x.addWeight(weights[i], s.page.title(), titleWeight)
			x.addWeight(weights[i], s.page.name()+descriptions[s.page], descriptionWeight)
		} else {
			x.addWeight(weights[i], s.heading, headingWeight)
			x.addWeight(weights[i], s.page.title(), contextWeight)
		}
		addSynonyms(weights[i], synonyms)
		for term := range weights[i] {
			sectionsWith[term]++
		}
	}

	for i, s := range sections {
		factor := weighPage(s.page)
		for term, weight := range weights[i] {
			x.setScore(term, i, factor*weight*x.rarity(sectionsWith[term]))
		}
	}
	return x
}

// weighPage returns the factor for all scores of a page.
func weighPage(p *page) float64 {
	switch {
	case p.file == "guides/troubleshooting.md":
		return troubleshootingFactor
	case strings.HasPrefix(p.file, "guides/"):
		return 1
	}
	return referenceFactor
}

// addSynonyms lets a section be found by words that it does not use, such as "vps" for "server".
func addSynonyms(weights map[string]float64, synonyms map[string][]string) {
	// Without the copy, a synonym would pass its weight on to the words of its other meanings.
	for term, weight := range maps.Clone(weights) {
		for _, synonym := range synonyms[term] {
			weights[synonym] = max(weights[synonym], synonymFactor*weight)
		}
	}
}

// rarity returns how much a term that occurs in count sections tells about a section.
func (x *Index) rarity(count int) float64 {
	return math.Log(1 + float64(len(x.Sections))/float64(count))
}

// collectLinkLabels returns the labels of all links by the reference of their target. A label often describes a
// section in other words than its heading.
func (b *Book) collectLinkLabels(sections []*section) map[string]string {
	labels := map[string]string{}
	for _, s := range sections {
		for _, link := range findAll[*ast.Link](s.blocks...) {
			if t := b.resolveLink(s.page, link.Destination.Value(s.page.source)); t.page != nil {
				labels[t.page.name()+t.fragment] += " " + s.page.plainText(link)
			}
		}
	}
	return labels
}

// listSearchedSections leaves out the table of contents, which would match every query.
func (b *Book) listSearchedSections() []*section {
	var sections []*section
	for _, p := range b.pages {
		if p.file != homeFile && !p.isGenerated {
			sections = append(sections, p.sections...)
		}
	}
	return sections
}

func weighBody(terms []string, averageLength float64) map[string]float64 {
	counts := map[string]float64{}
	for _, term := range terms {
		counts[term]++
	}

	damping := saturation * (1 - lengthPenalty + lengthPenalty*float64(len(terms))/averageLength)
	weights := make(map[string]float64, len(counts))
	for term, count := range counts {
		weights[term] = bodyWeight * count / (count + damping)
	}
	return weights
}

func (x *Index) addWeight(weights map[string]float64, words string, weight float64) {
	for _, term := range x.distinctTerms(words) {
		weights[term] += weight
	}
}

// setScore stores a whole number, which is short in JSON and adds up alike in Go and JavaScript.
func (x *Index) setScore(term string, position int, score float64) {
	if x.Scores[term] == nil {
		x.Scores[term] = map[int]int{}
	}
	x.Scores[term][position] = int(math.Ceil(10 * score))
}

func describeSection(s *section) Result {
	p := s.page
	r := Result{Title: p.title(), Reference: p.name() + s.fragment(), Address: p.address() + s.fragment()}
	if !s.isIntroduction() {
		r.Title += " > " + s.heading
	}

	if paragraphs := findAll[*ast.Paragraph](s.blocks...); len(paragraphs) > 0 {
		r.Summary = p.plainText(paragraphs[0])
	}
	if len(r.Summary) > summaryLength {
		r.Summary = r.Summary[:strings.LastIndex(r.Summary[:summaryLength], " ")+1] + "…"
	}
	return r
}

// describeTopic returns the words of a title or a main heading, each followed by a space. It returns "" for a
// subsection, whose heading depends on the heading above it.
func (x *Index) describeTopic(s *section) string {
	if s.level > maxTopicLevel {
		return ""
	}
	return strings.Join(x.splitWords(s.heading), " ") + " "
}

// Search returns the sections that match a query best, the best first.
func (x *Index) Search(query string) []Result {
	sums, coverage := map[int]int{}, map[int]int{}
	words := x.splitWords(query)
	for n, word := range words {
		scores := x.scoreWord(words, n)
		for i, score := range scores {
			sums[i] += score
			coverage[i] += int(math.Ceil(10 * x.rarity(len(scores))))
		}
		if n > 0 {
			for i, score := range x.Scores[makePhrase(words[n-1], word)] {
				// A section can have the phrase only as a synonym, and neither of its words.
				if sums[i] > 0 {
					sums[i] += phraseShare * score
				}
			}
		}
	}

	// A section with all the words, above all the rare words, is better than a section with one word in its heading.
	// A heading that begins with the query names its subject, while "A port is in use" only mentions "ports".
	topic := strings.Join(words, " ") + " "
	rank := func(i int) int {
		if strings.HasPrefix(x.Topics[i], topic) {
			return topicFactor * sums[i] * coverage[i]
		}
		return sums[i] * coverage[i]
	}
	order := slices.SortedFunc(maps.Keys(sums), func(i, j int) int { return cmp.Or(rank(j)-rank(i), i-j) })

	var results []Result
	perPage := map[string]int{}
	for _, i := range order {
		name, _, _ := strings.Cut(x.Sections[i].Reference, "#")
		perPage[name]++
		if perPage[name] <= maxPerPage && len(results) < maxResults {
			results = append(results, x.Sections[i])
		}
	}
	return results
}

// scoreWord returns each section's score for the best spelling of words[n]: as typed, as the beginning of a longer
// word, split in two, or joined to a neighbor.
func (x *Index) scoreWord(words []string, n int) map[int]int {
	scores := map[int]int{}
	try := func(term string, share int) {
		for i, score := range x.Scores[term] {
			scores[i] = max(scores[i], share*score)
		}
	}

	word := words[n]
	try(stemWord(word), exactShare)
	for term := range x.Scores {
		if len(word) >= minPrefix && strings.HasPrefix(term, word) && !isPhrase(term) {
			try(term, prefixShare)
		}
	}

	for cut := minStem; cut < len(word) && len(word) <= maxJoined; cut++ {
		try(makePhrase(word[:cut], word[cut:]), exactShare)
	}
	if n > 0 {
		try(stemWord(words[n-1]+word), joinedShare)
	}
	if n+1 < len(words) {
		try(stemWord(word+words[n+1]), joinedShare)
	}
	return scores
}

// splitWords returns the words of a text in lower case, without the stop words.
func (x *Index) splitWords(text string) []string {
	words := strings.FieldsFunc(strings.ToLower(text), isSeparator)
	return slices.DeleteFunc(words, func(word string) bool { return slices.Contains(x.StopWords, word) })
}

// splitTerms returns the stem of each word, and a phrase for each two stems in a row.
func (x *Index) splitTerms(words string) []string {
	var terms []string
	previous := ""
	for _, word := range x.splitWords(words) {
		stem := stemWord(word)
		terms = append(terms, stem)
		if previous != "" {
			terms = append(terms, previous+" "+stem)
		}
		previous = stem
	}
	return terms
}

func (x *Index) distinctTerms(words string) []string {
	terms := x.splitTerms(words)
	slices.Sort(terms)
	return slices.Compact(terms)
}

// isSeparator also splits keys such as env_file, so that "env file" finds them.
func isSeparator(r rune) bool { return r == '_' || !isWordCharacter(r) }

func makePhrase(first, second string) string { return stemWord(first) + " " + stemWord(second) }

func isPhrase(term string) bool { return strings.Contains(term, " ") }

func stemWord(word string) string {
	for _, step := range suffixSteps {
		for _, rule := range step {
			if stem, ok := strings.CutSuffix(word, rule[0]); ok && len(stem+rule[1]) >= minStem {
				word = stem + rule[1]
				break
			}
		}
	}
	return word
}

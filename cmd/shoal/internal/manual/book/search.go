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
	titleWeight       = 1.5 // for the page's introduction
	headingWeight     = 1.1
	bodyWeight        = 1.0 // the limit for very many occurrences
	descriptionWeight = 0.4 // the page's name and its line in the table of contents, for the introduction
	contextWeight     = 0.6 // the page's title, for its other sections
)

// phraseWeight scales the score for two words in a row, which is added to the scores of the single words.
const phraseWeight = 0.4

// The usual parameters of the ranking function BM25, which weighs the occurrences in a section's body.
const (
	saturation    = 1.2
	lengthPenalty = 0.75
)

// stopWords say nothing about the topic of a question.
const stopWords = "a an and are as at be by can do does for from how i if in into is it its me my of on or s that " +
	"the this to what when where which why with you your"

// minStem is the number of bytes that must remain of a word when it loses a suffix.
const minStem = 3

// suffixSteps reduces the forms of an English word to one stem. Each step replaces the first suffix that matches.
var suffixSteps = [][][2]string{
	{{"ies", "y"}, {"ied", "y"}, {"ss", "ss"}, {"us", "us"}, {"s", ""}},
	{{"ically", "ic"}, {"ment", ""}, {"ing", ""}, {"ion", ""}, {"ed", ""}, {"ery", "er"}},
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
		bodies[i] = x.splitTerms(s.page.plainText(s.blocks...))
		averageLength += float64(len(bodies[i])) / float64(len(sections))
	}

	weights := make([]map[string]float64, len(sections))
	sectionsWith := map[string]int{}
	for i, s := range sections {
		weights[i] = weighBody(bodies[i], averageLength)
		if s.isIntroduction() {
			x.addWeight(weights[i], s.page.title(), titleWeight)
			x.addWeight(weights[i], s.page.name()+descriptions[s.page], descriptionWeight)
		} else {
			x.addWeight(weights[i], s.heading, headingWeight)
			x.addWeight(weights[i], s.page.title(), contextWeight)
		}
		for term := range weights[i] {
			sectionsWith[term]++
		}
	}

	for i := range sections {
		for term, weight := range weights[i] {
			rarity := math.Log(1 + float64(len(sections))/float64(sectionsWith[term]))
			x.setScore(term, i, weight*rarity)
		}
	}
	return x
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
	if isPhrase(term) {
		score *= phraseWeight
	}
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

// Search returns the sections that match a query best, the best first.
func (x *Index) Search(query string) []Result {
	sums, matchedWords := map[int]int{}, map[int]int{}
	for _, term := range x.distinctTerms(query) {
		for i, score := range x.Scores[term] {
			sums[i] += score
			if !isPhrase(term) {
				matchedWords[i]++
			}
		}
	}

	// A section with all the words is a better answer than a section with one of them in its heading.
	rank := func(i int) int { return sums[i] * (1 + matchedWords[i]) }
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

// splitTerms returns the stem of each word, and a phrase for each two stems in a row.
func (x *Index) splitTerms(words string) []string {
	var terms []string
	previous := ""
	for word := range strings.FieldsFuncSeq(strings.ToLower(words), isSeparator) {
		if slices.Contains(x.StopWords, word) {
			continue
		}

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

package book

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/docs"
)

// In the samples, an acute accent stands for a backtick.
const sampleGuide = `# Apples

<!-- hosts: 2 -->

See [the *pears*](pears.md#storing), [a note](../../NOTE.md) and [a shop](https://example.org).

![An apple](apple.png)

## The ´peel´ key

´´´html title="a.html"
# no heading
<!-- kept -->
´´´

1. Wash
2. Peel

### Kinds

| Kind | Color |
|---|---|
| ´a\|b´ | Red |

## Kinds

| Kind | Use |
|---|---|
| Boskoop | It is sour and keeps its shape in the oven, which makes it the usual choice for baking |
`

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func ticks(s string) string { return strings.ReplaceAll(s, "´", "`") }

func loadSample(home, guide string) *Book {
	return must(Load(fstest.MapFS{
		homeFile:              {Data: []byte(home)},
		"guides/apples.md":    {Data: []byte(ticks(guide))},
		"guides/apple.png":    {},
		"guides/pears.md":     {Data: []byte("# Pears\n\nPlums, plums and plums.\n\n## Storing\n\nIn a cellar.")},
		"reference/apples.md": {Data: []byte("# Varieties\n\n## Plums\n\nUnrelated.")},
		"reference/plums.md":  {Data: []byte("# Plums\n\nBlue.")},
	}))
}

func checkEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func TestFormatPage(t *testing.T) {
	const introduction = `# Apples

See the pears (shoal docs pears#storing), a note (NOTE.md in Shoal's source) and
a shop (https://example.org).
`
	const peel = `## The ´peel´ key

  File a.html:
    # no heading
    <!-- kept -->

1. Wash
2. Peel

### Kinds

  Kind    Color
  ´a|b´   Red
`
	const kinds = `## Kinds

  Kind: Boskoop
  Use: It is sour and keeps its shape in the oven, which makes it the usual
      choice for baking
`
	b := loadSample("", sampleGuide)
	for reference, want := range map[string]string{
		"apples":                        introduction + "\n" + peel + "\n" + kinds,
		"Apples#the-peel-key":           peel,
		"docs/guides/apples.md#kinds-1": kinds,
		"reference/apples#plums":        "## Plums\n\nUnrelated.\n",
		"plums":                         "# Plums\n\nBlue.\n",
	} {
		checkEqual(t, reference, must(b.FormatPage(reference)), ticks(want))
	}

	for reference, want := range map[string]string{"figs": `no page "figs"`, "pears#x": "shoal docs pears#storing"} {
		if _, err := b.FormatPage(reference); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", reference, err, want)
		}
	}
}

func TestFormatContents(t *testing.T) {
	b := loadSample(`# Manual

1. [First](guides/pears.md)

## References

| Fruit | |
|---|---|
| [Second](guides/apples.md) | Unlike [these](reference/plums.md) |

| Page | Contents |
|---|---|
| [Third](reference/apples.md), [source](../NOTE.md) | |
`, sampleGuide)

	checkEqual(t, "contents", b.FormatContents(), `Start here:
  pears             Pears

Fruit:
  apples            Apples

References:
  reference/apples  Varieties

Other pages:
  reference/plums   Plums

`)
}

func TestSearch(t *testing.T) {
	index := loadSample("# Plums", sampleGuide).BuildIndex()
	for query, want := range map[string][]string{
		"plum":                    {"reference/plums", "reference/apples#plums", "pears"}, // title, heading, body
		"How is it STORED?":       {"pears#storing"},
		"bake with unknown words": {"apples#kinds-1"},
		"hosts":                   nil, // only in a comment
		"the":                     nil,
		"":                        nil,
	} {
		var got []string
		for _, r := range index.Search(query) {
			got = append(got, r.Reference)
		}
		checkEqual(t, query, got, want)
	}
}

func TestSearchFindsOtherSpellings(t *testing.T) {
	const guide = "# Apples\n\nSee [cider](#juice).\n\n## Wind falls\n\n## Applesauce\n\n## Pollination\n\n## Juice\n"
	index := loadSample("# Manual", guide).BuildIndex()
	for query, want := range map[string]string{
		"windfall":    "apples#wind-falls",
		"apple sauce": "apples#applesauce",
		"poll":        "apples#pollination",
		"cider":       "apples#juice",
	} {
		results := index.Search(query)
		if !slices.ContainsFunc(results, func(r Result) bool { return r.Reference == want }) {
			t.Errorf("%s: got %v, want %s among them", query, results, want)
		}
	}
}

func TestALongWordIsNotCutAtEachLetter(t *testing.T) {
	index, word := loadSample("# Manual", "# Apples").BuildIndex(), strings.Repeat("a", 10_000)
	if got := testing.AllocsPerRun(1, func() { index.Search(word) }); got > 100 {
		t.Errorf("got %.0f allocations, want at most 100", got)
	}
}

func TestFormsOfAWordShareAStem(t *testing.T) {
	for _, forms := range []string{
		"deploy deploys deployed deployments", "policy policies", "log logs logging", "address addresses",
		"migrate migrating migrations", "recover recovery", "status statuses", "fail failed failures", "remote remotely",
	} {
		words := strings.Fields(forms)
		for _, word := range words[1:] {
			checkEqual(t, word, stemWord(word), stemWord(words[0]))
		}
	}
}

func TestSite(t *testing.T) {
	b := loadSample("# Manual", sampleGuide)
	site := must(b.BuildSite("1.2.3"))
	got := string(site["guides/apples.html"])
	for part, want := range map[string]bool{
		`<a href="../guides/pears.html#storing">`: true,
		"a note (NOTE.md in Shoal":                true,
		`<p class="file-name">a.html</p>`:         true,
		`<td data-column="Color">Red`:             true,
		"&lt;!-- kept --&gt;":                     true,
		"<!--":                                    false,
	} {
		if strings.Contains(got, part) != want {
			t.Errorf("the page has %q: got %t, want %t\n%s", part, !want, want, got)
		}
	}

	for address, want := range map[string]int{"/": 200, "/guides/pears.html": 200, "/guides/": 404, "/../go.mod": 404} {
		response := httptest.NewRecorder()
		site.ServeHTTP(response, httptest.NewRequest(http.MethodGet, address, nil))
		checkEqual(t, address, response.Code, want)
	}

	b = loadSample("", "![A fig](fig.png)")
	if _, err := b.BuildSite("1.2.3"); err == nil || !strings.Contains(err.Error(), "fig.png") {
		t.Errorf("got error %v, want one that names the missing picture", err)
	}
}

func TestManualSiteHasNoBrokenLinks(t *testing.T) {
	b := must(Load(docs.Pages))
	site := must(b.BuildSite("1.2.3"))
	links := regexp.MustCompile(` (?:href|src)="([^":]*)"`)
	for _, p := range b.pages {
		for _, match := range links.FindAllSubmatch(site[p.address()], -1) {
			link := must((&url.URL{Path: "/" + p.address()}).Parse(string(match[1])))
			content, exists := site[link.Path[1:]]
			hasAnchor := link.Fragment == "" || strings.Contains(string(content), ` id="`+link.Fragment+`"`)
			if !exists || !hasAnchor {
				t.Errorf("%s links to %s, which the site lacks", p.file, link)
			}
		}
	}
}

func FuzzPage(f *testing.F) {
	for _, seed := range []string{sampleGuide, "", "text\n# Late\n#\n> - \n", "|a|b|\n|-|-|\n|1|\n|1|2|3|\n"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, markdown string) {
		b := loadSample(markdown, markdown)
		_, _ = b.BuildSite("1.2.3") // a picture may be missing, but nothing may panic
		for _, r := range b.BuildIndex().Sections {
			if _, err := b.FormatPage(r.Reference); err != nil {
				t.Errorf("a search result cannot be printed: %v", err)
			}
		}
	})
}

package maintenance

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html"

	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// maxFilesShown is how many of a page's files a warning names.
const maxFilesShown = 3

var cssURLPattern = regexp.MustCompile(`(?i)(?:url\(\s*["']?|@import\s+["'])([^"')\s]+)`)

// checkPageEncoding refuses a maintenance page that was not written in UTF-8, as which the edge serves it. By now the
// client's JSON encoder or the browser has put U+FFFD in the place of each other byte. ISO-2022-JP passes those, but
// has escape characters, and UTF-16 without a byte order mark has zeros.
func checkPageEncoding(page string) error {
	i := strings.IndexFunc(page, func(r rune) bool { return r == utf8.RuneError || r == '\x1b' || r == 0 })
	if i < 0 {
		return nil
	}

	return apierr.Invalid("line %d of the maintenance page is not in UTF-8: save the file as UTF-8",
		strings.Count(page[:i], "\n")+1)
}

// warnOfPageFiles names the files that a page loads from its own site, which answers them with the page too.
func warnOfPageFiles(page string) []string {
	var files []string
	for _, address := range listPageFiles(page) {
		u, err := url.Parse(strings.TrimSpace(address))
		if err != nil || u.Scheme != "" || u.Host != "" || u.Path == "" {
			continue
		}
		if name := fmt.Sprintf("%.60q", u.Path); !slices.Contains(files, name) && len(files) <= maxFilesShown {
			files = append(files, name)
		}
	}
	if len(files) == 0 {
		return nil
	}

	if len(files) > maxFilesShown {
		files[maxFilesShown] = "more"
	}
	return []string{fmt.Sprintf("the page cannot load %s, because the site is in maintenance too: "+
		"embed each file in the page, or load it from another host", text.List(files))}
}

// listPageFiles returns the addresses of a page's images, stylesheets, scripts and fonts. With a <base> on another host
// it returns none.
func listPageFiles(page string) (addresses []string) {
	addFromCSS := func(css string) {
		for _, match := range cssURLPattern.FindAllStringSubmatch(css, -1) {
			addresses = append(addresses, match[1])
		}
	}

	isInStyle := false
	for tokens := html.NewTokenizer(strings.NewReader(page)); tokens.Next() != html.ErrorToken; {
		token := tokens.Token()
		if token.Type == html.TextToken && isInStyle {
			addFromCSS(token.Data)
		}
		isInStyle = token.Type == html.StartTagToken && token.Data == "style"

		for _, a := range token.Attr {
			switch {
			case a.Key == "href" && token.Data == "base" && strings.Contains(a.Val, "//"):
				return nil
			case a.Key == "src", a.Key == "href" && token.Data == "link" && slices.ContainsFunc(token.Attr, loadsFile):
				addresses = append(addresses, a.Val)
			case a.Key == "style":
				addFromCSS(a.Val)
			}
		}
	}
	return addresses
}

// loadsFile reports whether an attribute of a <link> makes the browser fetch its target.
func loadsFile(a html.Attribute) bool {
	relation := strings.ToLower(a.Val)
	return a.Key == "rel" && (strings.Contains(relation, "stylesheet") || strings.Contains(relation, "icon"))
}

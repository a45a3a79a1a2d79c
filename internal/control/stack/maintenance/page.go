package maintenance

import (
	"strings"
	"unicode/utf8"

	"shoal.dev/shoal/internal/lib/apierr"
)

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

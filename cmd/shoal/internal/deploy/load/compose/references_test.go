package compose

import (
	"strings"
	"testing"
)

func TestUnknownKeysOfReferences(t *testing.T) {
	for _, section := range []string{"secrets", "configs"} {
		files := writeFiles(t, nil, section+": {a: {external: true}, b: {external: true}}\n"+
			"services:\n  web:\n    image: x\n    "+section+":\n      - a\n      - {source: b, x-note: c, traget: d}\n")

		for _, c := range []struct {
			opts Options
			want string
		}{
			{Options{Files: files, IsComposeMode: true}, "error"},
			{Options{Files: files}, "warning"},
		} {
			var out strings.Builder
			_, count, err := PrintFindings(&out, "shop", c.opts)
			got, want := out.String(), ":7: "+c.want+": services.web."+section+".1.traget"
			if err != nil || count != 1 || !strings.Contains(got, want) || !strings.Contains(got, "mean target?") {
				t.Errorf("got %q, %v; want only %q, with the right spelling", got, err, want)
			}
		}
	}
}

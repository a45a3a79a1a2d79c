package httpapi

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestReferenceHasEveryOwnRoute(t *testing.T) {
	const page = "docs/reference/api.md"
	text, err := os.ReadFile("../../../" + page)
	if err != nil {
		t.Fatal(err)
	}

	documented := map[string]string{} // where it is answered, by route
	rows := regexp.MustCompile("(?m)^\\| ([A-Z]+) \\| `(.+?)` \\| (leader|manager|node) \\| .+ \\|$")
	for _, row := range rows.FindAllStringSubmatch(string(text), -1) {
		documented[row[1]+" "+row[2]] = row[3]
	}

	for _, r := range new(api).routes() {
		if !strings.HasPrefix(r.pattern, shoalapi.Prefix+"/") {
			continue
		}

		switch where, ok := documented[r.key()]; {
		case !ok:
			t.Errorf("%s has no row for %s", page, r.key())
		case (where == "leader") != r.needs.Leader:
			t.Errorf("%s says %q for %s, but the route declares %+v", page, where, r.key(), r.needs)
		}

		delete(documented, r.key())
	}

	for key := range documented {
		t.Errorf("%s has a row for %s, which is no route", page, key)
	}
}

package config

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A key of daemon.json that nothing reads belongs in ignoredKeyReasons, which has the daemon say so.
func TestEveryKeyIsRead(t *testing.T) {
	var code strings.Builder
	for _, dir := range []string{".", "..", "../../../cmd/shoald"} {
		files, _ := filepath.Glob(dir + "/*.go")
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") || slices.Contains([]string{"validate.go", "flags.go"}, file) {
				continue
			}

			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			code.Write(text)
		}
	}

	withoutFlags := regexp.MustCompile(`(?m)^\tfs\..*`).ReplaceAllString(code.String(), "")
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		isRead := regexp.MustCompile(`\.` + f.Name + `\b`).MatchString(withoutFlags)
		if key := f.Tag.Get("json"); key != "" && !isRead {
			t.Errorf("nothing reads the key %q (Config.%s)", key, f.Name)
		}
	}
}

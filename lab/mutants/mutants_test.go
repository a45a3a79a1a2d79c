package mutants

import (
	"slices"
	"testing"
)

func TestGenerate(t *testing.T) {
	const (
		compose    = "db: {image: 'pg:15', dns: [a, b], n: 2}\n"
		dockerfile = "FROM a\nCOPY . .\nCMD app :80 app\n"
		env        = "# A=b\nSITE=www.example.test\n"
	)

	all, err := Generate(map[string]string{"compose.yaml": compose, "Dockerfile": dockerfile, ".env": env})
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]string{}
	for _, m := range all {
		got[m.Name] = m.Text
	}

	for name, want := range map[string]string{
		"db.image: delete":                     "db: {dns: [a, b], n: 2}\n",
		"db.image: misspell the key":           "db: {imagex: 'pg:15', dns: [a, b], n: 2}\n",
		"db.image: misspell pg":                "db: {image: 'pgx:15', dns: [a, b], n: 2}\n",
		"db.image: alter 15":                   "db: {image: 'pg:16', dns: [a, b], n: 2}\n",
		"db.image: empty":                      "db: {image: '', dns: [a, b], n: 2}\n",
		"db.dns.0: delete":                     "db: {image: 'pg:15', dns: [b], n: 2}\n",
		"db.n: misspell 2":                     "db: {image: 'pg:15', dns: [a, b], n: 2x}\n",
		"db.n: alter to 0":                     "db: {image: 'pg:15', dns: [a, b], n: 0}\n",
		"Dockerfile COPY: delete":              "FROM a\n\nCMD app :80 app\n",
		"Dockerfile COPY: alter the folder":    "FROM a\nCOPY . ./other/\nCMD app :80 app\n",
		"Dockerfile CMD: alter to loopback":    "FROM a\nCOPY . .\nCMD app 127.0.0.1:80 app\n",
		"Dockerfile CMD: misspell app #2":      "FROM a\nCOPY . .\nCMD app :80 appx\n",
		".env SITE: misspell www.example.test": "# A=b\nSITE=wwwx.example.test\n",
		".env: delete":                         "",
	} {
		if text, ok := got[name]; !ok || text != want {
			t.Errorf("%s: got %q (generated: %v), want %q", name, text, ok, want)
		}
	}
}

func TestOtherFilesAndLinesStay(t *testing.T) {
	got, err := Generate(map[string]string{"app.py": "A=b", "Dockerfile": "FROM a\n# CMD b\n"})
	if len(got) != 0 || err != nil {
		t.Errorf("got %v and %v, want neither", got, err)
	}
}

func TestInvalidYAMLIsAnError(t *testing.T) {
	if got, err := Generate(map[string]string{"a.yaml": "a: ["}); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

func FuzzMutantsDiffer(f *testing.F) {
	f.Add("compose.yaml", "a: &a {b: [1, 1]}\nc: {<<: *a}\nd:\n")
	f.Add("Dockerfile", "USER 0\nCOPY . .\nCOPY . .\n")
	f.Add(".env", "A=\nB=1.2\n")
	f.Fuzz(func(t *testing.T, name, text string) {
		all, _ := Generate(map[string]string{name: text})
		texts := []string{text}
		for _, m := range all {
			if !m.IsMissing && slices.Contains(texts, m.Text) {
				t.Errorf("%s: got %q again, want a new text", m.Name, m.Text)
			}
			texts = append(texts, m.Text)
		}
	})
}

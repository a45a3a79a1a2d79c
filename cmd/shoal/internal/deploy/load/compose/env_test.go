package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sirupsen/logrus"
)

// A value either reaches the service as the Docker CLI passes it, or a warning names it without showing it.
func TestEnvFileWarnings(t *testing.T) {
	const (
		changed = "app.env: Compose's syntax ($, #, quotes, spaces) changes "
		literal = "app.env is not valid in Compose's syntax"
	)
	for _, c := range []struct{ name, service, file, env, warning string }{
		{"plain", "env_file: app.env", "P=a#secret$\r\n", "P=a#secret$", ""},
		{"dollar", "env_file: app.env", "A=1\nP=a$secret", "A=1 P=a", changed + "P:"},
		{"comment and quotes", "env_file: app.env", "P=a #secret\nQ='secret'", "P=a Q=secret", changed + "P, Q:"},
		{"colon in a name", "env_file: app.env", "A:B=", "A=B=", changed + "A:B:"},
		{"open quote", "env_file: app.env", "A=$$\nP='secret", "A=$$ P='secret", literal},
		{"open brace", "env_file: app.env", "P=${secret", "P=${secret", literal},
		{"only Compose reads it", "env_file: app.env", "export P='a'", "P=a", ""},
		{"overridden", "env_file: app.env, environment: [P=b]", "P=a$secret", "P=b", ""},
		{"carriage return", "env_file: app.env", "P=a\rsecret", "P=a", changed + "P:"},
		{"raw", "env_file: [{path: app.env, format: raw}]", "P='a$b #c\rd ", "P='a$b #c\rd ", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out strings.Builder
			defer logrus.SetOutput(logrus.StandardLogger().Out)
			logrus.SetOutput(&out)

			files := writeFiles(t, map[string]string{"app.env": c.file}, "services: {a: {image: x, "+c.service+"}}")
			stack, err := Load("s", Options{Files: files}, &out)
			if err != nil {
				t.Fatal(err)
			}
			if env := strings.Join(stack.Services[0].TaskTemplate.ContainerSpec.Env, " "); env != c.env {
				t.Errorf("environment %q, want %q", env, c.env)
			}

			got := out.String()
			ok := got == ""
			if c.warning != "" {
				ok = strings.Contains(got, c.warning) && strings.Contains(got, `{path: "app.env", format: raw}`)
			}
			if !ok || strings.Contains(got, "secret") {
				t.Errorf("warnings %q, want %q and no value", got, c.warning)
			}
		})
	}
}

func TestTheModeComposeWarnsOnlyOfAnUnsetVariable(t *testing.T) {
	files := writeFiles(t, map[string]string{
		".env":    "HOST=db",
		"app.env": "A=\"${HOST}\"\nB=${A}:1\nC='pa$word'\nD=${NONE:-x}\nP=pa$word",
	}, "services: {a: {image: x, env_file: app.env}}")

	var out strings.Builder
	if _, err := Load("s", Options{Files: files, IsComposeMode: true}, &out); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.Contains(got, "the value of P refers") {
		t.Errorf("got %q, want a warning about P alone", got)
	}
}

func TestEnvErrorsShowNoValue(t *testing.T) {
	for text, want := range map[string]string{
		"export A='1\n2'\nP='secret\nB=1":                    "line 3 is not",
		"export A=1\nP!=secret":                              "line 2 is not",
		"export P=${secret":                                  "line 1 is not",
		"export P=pa$secret":                                 "an unset variable",
		"export A=secret\n" + strings.Repeat("A=$A$A\n", 60): "more than 16 MiB",
	} {
		for name, service := range map[string]string{".env": "", "app.env": ", env_file: app.env"} {
			var out strings.Builder
			_, err := Load("s", Options{
				Files: writeFiles(t, map[string]string{name: text}, "services: {a: {image: x"+service+"}}"),
			}, &out)
			if got := fmt.Sprint(out.String(), err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
				t.Errorf("%.30q in %s: %s", text, name, got)
			}
		}
	}
}

func TestQuotesInAnEnvFileAreMeantInTheModeCompose(t *testing.T) {
	var out strings.Builder
	files := writeFiles(t, map[string]string{"app.env": "P=a$b\nQ='a b'"},
		"services: {a: {image: x, env_file: app.env}}")
	_, err := Load("s", Options{Files: files, IsComposeMode: true}, &out)
	if err != nil || !strings.Contains(out.String(), "the value of P refers") {
		t.Errorf("got %v and the warnings %q, want one about P alone", err, out.String())
	}
}

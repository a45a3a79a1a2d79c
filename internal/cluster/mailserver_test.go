package cluster

import "testing"

func TestParseMailServer(t *testing.T) {
	for text, want := range map[string]MailServer{
		"a.test:587":           {"a.test", "587", MailStartTLS},
		"a.test:465":           {"a.test", "465", MailTLS},
		"smtp://a.test":        {"a.test", "587", MailStartTLS},
		"SMTPS://a.test:2465/": {"a.test", "2465", MailTLS},
		"smtps://[::1]":        {"::1", "465", MailTLS},
		"plain://relay":        {"relay", "25", MailPlain},
		"a.test":               {},
		"a.test:0":             {},
		"https://a.test:443":   {},
		"smtp://me@a.test":     {},
		"smtp://":              {},
	} {
		if got, err := ParseMailServer(text); got != want || (err == nil) != (want.Host != "") {
			t.Errorf("%q: got %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func FuzzParseMailServer(f *testing.F) {
	f.Add("smtps://a.test:2465")
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := ParseMailServer(text); err == nil && (got.Host == "" || got.Port == "") {
			t.Errorf("%q: got %+v", text, got)
		}
	})
}

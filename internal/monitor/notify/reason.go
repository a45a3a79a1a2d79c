package notify

import (
	"cmp"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

const (
	maxReasonBytes = 4096
	// minSecretPart is the length from which a part of a URL is hidden. Shorter ones would garble ordinary words.
	minSecretPart = 4
)

// readReason returns what the body of a refusal says, or "" for a web page. Servers often repeat the request, so every
// run of letters and digits that belongs to the secret URL is hidden, however the server has escaped what is between.
func readReason(resp *http.Response, req *http.Request) string {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxReasonBytes))
	reason := strings.TrimSpace(string(body))
	if strings.HasPrefix(reason, "<") {
		return ""
	}
	if err != nil || len(body) == maxReasonBytes { // the cut may be inside a secret
		reason = strings.TrimRightFunc(reason, isLetterOrDigit)
	}

	raw := req.URL.String()
	decoded, _ := url.PathUnescape(raw)
	parts := strings.FieldsFunc(raw+" "+decoded+" "+req.Header.Get("Authorization"), func(r rune) bool {
		return !isLetterOrDigit(r)
	})

	slices.SortFunc(parts, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, part := range parts {
		if len(part) >= minSecretPart {
			reason = strings.ReplaceAll(reason, part, "…")
		}
	}

	return reason
}

func isLetterOrDigit(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

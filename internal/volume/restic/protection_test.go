package restic

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// s3Answer is a response of the mock. Its documents follow the S3 API reference.
type s3Answer struct {
	status int
	body   string
}

func s3Document(name, content string) s3Answer {
	const document = `<?xml version="1.0"?><%s xmlns="http://s3.amazonaws.com/doc/2006-03-01/">%s</%[1]s>`
	return s3Answer{200, fmt.Sprintf(document, name, content)}
}

func s3Refusal(status int, code string) s3Answer {
	return s3Answer{status, "<Error><Code>" + code + "</Code><Message>user arn:aws:iam::1</Message></Error>"}
}

func versioningWith(status string) s3Answer {
	return s3Document("VersioningConfiguration", "<Status>"+status+"</Status>")
}

func objectLockWith(retention string) s3Answer {
	content := "<ObjectLockEnabled>Enabled</ObjectLockEnabled>"
	if retention != "" {
		content += "<Rule><DefaultRetention>" + retention + "</DefaultRetention></Rule>"
	}
	return s3Document("ObjectLockConfiguration", content)
}

// serveBucket serves the bucket "shop" in eu-north-1, and returns the way to a repository in it.
func serveBucket(t *testing.T, answers map[string]s3Answer) cluster.BackupAccess {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/shop" && !strings.HasSuffix(r.URL.Path, "/"+absentName) {
			t.Errorf("got %s %s, want a request for the bucket or an absent file", r.Method, r.URL)
		}

		subresource := strings.TrimSuffix(r.URL.RawQuery, "=")
		answer, isKnown := answers[subresource]
		switch {
		case r.Method != http.MethodGet:
			answer = s3Refusal(403, "AccessDenied")
		case subresource == "lifecycle" && isKnown:
		case subresource == "lifecycle":
			answer = s3Refusal(404, "NoSuchLifecycleConfiguration")
		case subresource == "location" && isKnown:
		case subresource == "location":
			answer = s3Document("LocationConstraint", "eu-north-1")
		case !strings.Contains(r.Header.Get("Authorization"), "/eu-north-1/s3/aws4_request,"):
			const wrongRegion = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-north-1</Region></Error>"
			answer = s3Answer{400, wrongRegion}
		}

		w.WriteHeader(answer.status)
		_, _ = io.WriteString(w, answer.body)
	}))

	t.Cleanup(server.Close)
	return accessTo("s3:"+server.URL+"/shop/backups", "id:secret")
}

func TestProbeBucket(t *testing.T) {
	denied, noLock := s3Refusal(403, "AccessDenied"), s3Refusal(404, "ObjectLockConfigurationNotFoundError")
	for name, tc := range map[string]struct {
		versioning, lock s3Answer
		want             string
		wantAnswers      int
	}{
		"never versioned": {s3Document("VersioningConfiguration", ""), noLock, "{off } {off }", 2},
		"suspended":       {versioningWith("Suspended"), noLock, "{off it is suspended} {off }", 2},
		"no retention": {
			versioningWith("Enabled"), objectLockWith(""), "{on } {off the bucket has no default retention}", 2,
		},
		"days": {
			versioningWith("Enabled"), objectLockWith("<Mode>COMPLIANCE</Mode><Days>30</Days>"),
			"{on } {on 30 days in compliance mode}", 2,
		},
		"years": {
			versioningWith("Enabled"), objectLockWith("<Mode>GOVERNANCE</Mode><Years>1</Years>"),
			"{on } {on 1 year in governance mode}", 2,
		},
		"denied": {
			denied, s3Refusal(501, "NotImplemented"),
			"{unknown the key lacks the permission s3:GetBucketVersioning} " +
				"{unknown the provider does not implement it}", 2,
		},
		"failing": {
			s3Refusal(403, "RequestTimeTooSkewed"), s3Answer{502, "<html>"},
			"{unknown the provider answers 403 RequestTimeTooSkewed} {unknown the provider answers 502 Bad Gateway}", 0,
		},
		"another document": {
			s3Document("ListBucketResult", "<Status>Enabled</Status>"), s3Refusal(404, "NoSuchBucket"),
			"{unknown the provider answers with another document} {unknown the provider answers 404 NoSuchBucket}", 0,
		},
	} {
		t.Run(name, func(t *testing.T) {
			answers := map[string]s3Answer{"versioning": tc.versioning, "object-lock": tc.lock, "lifecycle": denied}
			if strings.HasPrefix(tc.want, "{on } {on") {
				delete(answers, "lifecycle")
				tc.wantAnswers++
			}

			check := func() {
				probe, conclusive := ProbeBucket(t.Context(), serveBucket(t, answers))
				got := fmt.Sprint(probe.Versioning, probe.ObjectLock)
				if got != tc.want || len(conclusive) != tc.wantAnswers {
					t.Errorf("got %s with the answers %v, want %s with %d", got, conclusive, tc.want, tc.wantAnswers)
				}
			}

			check()
			answers["location"] = denied // then a refusal names the region
			check()
		})
	}
}

// The key and the signature are those of the example "GET Bucket Lifecycle" in the S3 API reference.
func TestS3Signature(t *testing.T) {
	req := httptest.NewRequest(http.MethodGet, "https://examplebucket.s3.amazonaws.com/?lifecycle=", nil)
	bucket := s3Bucket{id: "id", secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", region: defaultRegion}
	if err := bucket.sign(req, "", time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC)); err != nil {
		t.Fatal(err)
	}

	const want = "Signature=fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"
	if got := req.Header.Get("Authorization"); !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAnAnswerLeadsToNoOtherProvider(t *testing.T) {
	for _, tc := range [][3]string{
		{"s3.amazonaws.com", "eu-north-1", "s3.eu-north-1.amazonaws.com"},
		{"s3.amazonaws.com", "example.test/", "s3.amazonaws.com"},
		{"s3.example.test", "eu-north-1", "s3.example.test"},
	} {
		bucket := s3Bucket{url: url.URL{Host: tc[0]}, region: defaultRegion}
		bucket.moveTo(tc[1])
		if bucket.url.Host != tc[2] {
			t.Errorf("%s with the region %q: got %s, want %s", tc[0], tc[1], bucket.url.Host, tc[2])
		}
	}
}

func FuzzS3Answer(f *testing.F) {
	for _, answer := range []s3Answer{s3Refusal(403, "AccessDenied"), objectLockWith("<Mode>X</Mode><Days>1</Days>")} {
		f.Add(answer.status, []byte(answer.body))
	}

	f.Fuzz(func(t *testing.T, status int, body []byte) {
		var config objectLockConfiguration
		err := decodeS3Answer(status, "", body, &config)
		setting := config.describe()
		if setting.State == shoalapi.BucketOn && status != http.StatusOK {
			t.Errorf("got %v from the status %d", setting, status)
		}
		if shown := fmt.Sprint(setting, err); text.Printable(shown) != shown || len(shown) > 200 {
			t.Errorf("got %q, want a short and printable text", shown)
		}
	})
}

func TestAppendOnlyLapsesOnlyOnAnAnswer(t *testing.T) {
	for deletion, want := range map[int]string{
		http.StatusForbidden:  "[{append-only }]",
		http.StatusOK:         "[{append-only the swarm's key can delete or overwrite a probe object}]",
		http.StatusBadGateway: "[]",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(map[string]int{"POST": http.StatusForbidden, "DELETE": deletion, "HEAD": 200}[r.Method])
		}))
		t.Cleanup(server.Close)

		answers := ProbeProtections(t.Context(), accessTo("rest:"+server.URL, "ann:hush"))
		if got := fmt.Sprint(UpdateProtections(nil, answers)); got != want {
			t.Errorf("with %d for a deletion: got %s, want %s", deletion, got, want)
		}
	}
}

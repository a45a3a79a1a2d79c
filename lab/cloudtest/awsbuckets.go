package cloudtest

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)

// serveS3 answers the user. An endpoint that is an IP address makes the SDK put the bucket into the path.
func (a *AWS) serveS3(w http.ResponseWriter, r *http.Request, body []byte) {
	name, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	action := map[string]string{
		"HEAD": "ListBucket", "GET": "ListBucket", "PUT": "CreateBucket", "DELETE": "DeleteBucket",
	}
	if key != "" {
		action = map[string]string{"PUT": "PutObject", "DELETE": "DeleteObject"}
	}
	a.calls["s3:"+action[r.Method]] = true

	switch objects, exists := a.buckets[name]; {
	case action[r.Method] == "" || !bucketName.MatchString(name):
		writeRefusal(w, "s3", "InvalidRequest")
	case action[r.Method] == "CreateBucket" && !strings.Contains(string(body), Region):
		writeRefusal(w, "s3", "IllegalLocationConstraintException")
	case action[r.Method] == "CreateBucket" && exists:
		writeRefusal(w, "s3", "BucketAlreadyOwnedByYou")
	case action[r.Method] == "CreateBucket":
		a.buckets[name] = map[string][]byte{}
	case r.Method == http.MethodHead && !exists:
		w.WriteHeader(http.StatusNotFound)
	case !exists:
		writeRefusal(w, "s3", "NoSuchBucket")
	case r.Method == http.MethodGet:
		var contents []element
		for _, key := range sortedKeys(objects) {
			contents = append(contents, el("Contents", el("Key", key)))
		}
		fmt.Fprint(w, el("ListBucketResult", contents))
	case r.Method == http.MethodPut:
		objects[key] = body
	case r.Method == http.MethodDelete && key != "":
		delete(objects, key)
	case r.Method == http.MethodDelete && len(objects) > 0:
		writeRefusal(w, "s3", "BucketNotEmpty")
	case r.Method == http.MethodDelete:
		delete(a.buckets, name)
	}
}

// serveMachine lets a machine download from the bucket that a stack names. The template signs that request with curl
// rather than with an SDK, so the signature is checked.
func (a *AWS) serveMachine(w http.ResponseWriter, r *http.Request, claim []string) {
	name, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	a.mu.Lock()
	content, exists := a.buckets[name][key]
	mayRead := slices.ContainsFunc(a.stacks, func(s *stack) bool { return s.parameters["Bucket"] == name })
	a.mu.Unlock()

	day, service, headers, signature := claim[2], claim[3], claim[4], claim[5]
	isSigned := service == "s3" && signature == sign(r, day, headers) &&
		strings.Contains(headers, "x-amz-security-token") && r.Header.Get("X-Amz-Security-Token") != ""
	if r.Method != http.MethodGet || !isSigned || !mayRead || !exists {
		writeRefusal(w, "s3", "AccessDenied")
		return
	}
	_, _ = w.Write(content) // the machine checks it
}

// sign returns the Signature Version 4 of a request to S3 that has no query.
func sign(r *http.Request, day, headers string) string {
	lines := []string{r.Method, r.URL.EscapedPath(), ""}
	for name := range strings.SplitSeq(headers, ";") {
		lines = append(lines, name+":"+cmp.Or(r.Header.Get(name), map[string]string{"host": r.Host}[name]))
	}
	lines = append(lines, "", headers, r.Header.Get("X-Amz-Content-Sha256"))

	scope := []string{day, Region, "s3", "aws4_request"}
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x",
		r.Header.Get("X-Amz-Date"), strings.Join(scope, "/"), sha256.Sum256([]byte(strings.Join(lines, "\n"))))

	key := []byte("AWS4" + AWSSecret)
	for _, part := range append(scope, text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(part))
		key = mac.Sum(nil)
	}
	return fmt.Sprintf("%x", key)
}

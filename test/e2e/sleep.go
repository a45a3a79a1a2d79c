package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
)

// SleepingShop has a server behind a route, and a shell that stands for its database.
const SleepingShop = `name: shop
services:
  web:
    image: hello:1
    depends_on: [db]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://shop.example.test", shoal.sleep-after: AFTER}
  db:
    image: busybox
    init: true
    command: sleep 9999
    secrets: [key]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.sleep-after: AFTER}
secrets:
  key: {external: true}
`

// SleepLab is one server with the edge.
type SleepLab struct{ *TestLab }

// Request gets a stack's page through the edge or, with an entry, posts that.
func (sl SleepLab) Request(stack, entry string) (status int, page string, err error) {
	method, body := http.MethodGet, io.Reader(nil)
	if entry != "" {
		method, body = http.MethodPost, strings.NewReader(url.Values{"text": {entry}}.Encode())
	}

	req, err := http.NewRequestWithContext(sl.T.Context(), method, "http://"+sl.Host(1).Addr, body)
	if err != nil {
		return 0, "", err
	}
	req.Host = stack + ".example.test"
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	resp, err := lab.HTTPClient(lab.ClientNamespace, 2*time.Minute).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// CheckPage returns an error unless one request to the stack succeeds, and its page has the text.
func (sl SleepLab) CheckPage(stack, entry, want string) error {
	status, page, err := sl.Request(stack, entry)
	if err != nil || status != http.StatusOK || !strings.Contains(page, want) {
		return fmt.Errorf("%s: got %d %.300q, %v; want a page with %q", stack, status, page, err, want)
	}
	return nil
}

// WaitAsleep waits until the stack is asleep.
func (sl SleepLab) WaitAsleep(stack string) {
	sl.T.Helper()
	sl.WaitFor(2*time.Minute, stack+" is asleep", func(context.Context) error {
		_, got := sl.CallAPI(1, http.MethodGet, shoalapi.PathStackSleep.For(stack), "")
		if !strings.Contains(got, `"asleep"`) {
			return errors.New(got)
		}
		return nil
	})
}

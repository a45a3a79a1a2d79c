package cloud

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	webhookTimeout = 10 * time.Second
	// maxExcerpt is how much of a webhook's refusal is shown, in bytes.
	maxExcerpt = 200
)

func postWebhook(ctx context.Context, url string, state *wantedState) error {
	client := &http.Client{
		Timeout: webhookTimeout,
		// A redirect would turn the POST into a GET, whose success means nothing.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	resp, err := postJSON(ctx, client, url, state)
	if err != nil {
		return fmt.Errorf("the webhook does not respond: %w", err)
	}
	defer resp.Body.Close()

	if resp.StatusCode/100 == 2 {
		return nil
	}

	excerpt, _ := io.ReadAll(io.LimitReader(resp.Body, maxExcerpt)) // the status is enough if this fails
	return fmt.Errorf("the webhook at %s responded with status %d: %q",
		resp.Request.URL.Host, resp.StatusCode, bytes.TrimSpace(excerpt))
}

// postJSON sends v to a valid URL. Its errors omit the URL, which may hold a token.
func postJSON(ctx context.Context, client *http.Client, url string, v any) (*http.Response, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	return resp, errors.Unwrap(err) // always a *url.Error
}

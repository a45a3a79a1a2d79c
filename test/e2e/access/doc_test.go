// Package access_test tests roles, tokens, policies and sign-in, and the console in a browser.
package access_test

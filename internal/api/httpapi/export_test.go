package httpapi

// MaxJSONSize exports the body limit to tests.
const MaxJSONSize = maxJSONSize

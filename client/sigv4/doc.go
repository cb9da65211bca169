// Package sigv4 reads the AWS Signature Version 4 of HTTP requests. Services with an API
// that AWS SDKs and tools can call, such as one compatible with S3, use it to authenticate
// callers by their access keys. The package computes what a caller must have signed.
// pemba has the secret keys and verifies the signature:
//
//	signature, err := sigv4.ReadWith(r, access)
//	if err != nil {
//		http.Error(w, err.Error(), http.StatusForbidden)
//		return
//	}
//	answer, err := access.Authorize(r.Context(), &iamv1.AuthorizeRequest{
//		Identity:     &iamv1.AuthorizeRequest_Signature{Signature: signature},
//		Permission:   "storage.objects.get",
//		ResourcePath: path,
//	})
//
// Then read r.Body to its end, and keep the content only if that succeeds. The body is decoded
// and checked against its signatures and its checksums: Content-MD5, and x-amz-checksum-crc32,
// -crc32c, -crc64nvme, -md5, -sha1, -sha256 and -sha512 as a header or a trailer.
//
// If you refuse an upload without reading its body, set the response header "Connection: close".
// Otherwise, net/http waits for the body before it answers, and AWS SDKs wait for the answer, for
// about a second, before they send the body. Set it also if r.ContentLength is 0 before you call
// Read: net/http then sends no "100 Continue", and older versions of boto3 and the AWS CLI stall
// on the next request of that connection.
//
// Other checksums and streaming encodings, browser uploads with a signed form and Signature
// Version 4A are refused.
package sigv4

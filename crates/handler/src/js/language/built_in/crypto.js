// The module `quokka:crypto`: checks the arguments, and encodes the digests of the host.
//
// Handlers can catch errors from this file and store them. Do not change their text or position.
(function (hostSha256, hostHmac) {
  "use strict";

  const input = (value, name) => {
    if (typeof value === "string") {
      return value.toWellFormed();
    }
    if (ArrayBuffer.isView(value)) {
      return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
    }
    if (value instanceof ArrayBuffer) {
      return new Uint8Array(value, 0, value.byteLength);
    }
    throw new TypeError(`the ${name} must be a string, a typed array or an ArrayBuffer`);
  };

  const encode = (digest, encoding = "hex") => {
    switch (encoding) {
      case "hex":
        return digest.toHex();
      case "base64":
        return digest.toBase64();
      case "base64url":
        return digest.toBase64({ alphabet: "base64url", omitPadding: true });
      case "bytes":
        return digest;
      default:
        throw new TypeError('the encoding must be "hex", "base64", "base64url" or "bytes"');
    }
  };

  // Arrow functions have no `prototype`, so freezing them leaves nothing that can be changed.
  return {
    sha256: (data, encoding) => encode(hostSha256(input(data, "data")), encoding),
    hmac: (key, data, encoding) =>
      encode(hostHmac(input(key, "key"), input(data, "data")), encoding),
  };
});

//! Decides which IP addresses are public, following IANA's special-purpose address registries.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Networks, each with the length of its prefix.
const SPECIAL_V4: [([u8; 4], u32); 15] = [
    ([0, 0, 0, 0], 8),        // this network
    ([10, 0, 0, 0], 8),       // private
    ([100, 64, 0, 0], 10),    // carrier-grade NAT
    ([127, 0, 0, 0], 8),      // loopback
    ([168, 63, 129, 16], 32), // Azure's host endpoint
    ([169, 254, 0, 0], 16),   // link-local, including cloud metadata
    ([172, 16, 0, 0], 12),    // private
    ([192, 0, 0, 0], 24),     // IETF protocol assignments
    ([192, 0, 2, 0], 24),     // documentation
    ([192, 88, 99, 0], 24),   // 6to4 relays
    ([192, 168, 0, 0], 16),   // private
    ([198, 18, 0, 0], 15),    // benchmarks
    ([198, 51, 100, 0], 24),  // documentation
    ([203, 0, 113, 0], 24),   // documentation
    ([224, 0, 0, 0], 3),      // multicast, reserved, broadcast
];

/// Special networks within `2000::/3`. Nothing outside that range is public.
const SPECIAL_V6: [([u16; 2], u32); 4] = [
    ([0x2001, 0], 23),     // IETF protocol assignments, including Teredo
    ([0x2001, 0xdb8], 32), // documentation
    ([0x2002, 0], 16),     // 6to4
    ([0x3fff, 0], 20),     // documentation
];

/// Whether a handler may send a call to this address.
pub(super) fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_public_v4(address),
        IpAddr::V6(address) => is_public_v6(address),
    }
}

fn is_public_v4(address: Ipv4Addr) -> bool {
    let is_within = |(network, length): &([u8; 4], u32)| {
        (address.to_bits() ^ u32::from_be_bytes(*network)).leading_zeros() >= *length
    };
    !SPECIAL_V4.iter().any(is_within)
}

fn is_public_v6(address: Ipv6Addr) -> bool {
    let last = Ipv4Addr::from_bits(address.to_bits() as u32);
    match address.segments() {
        // NAT64: how an IPv6-only network reaches IPv4 hosts.
        [0x64, 0xff9b, 0, 0, 0, 0, _, _] => is_public_v4(last),
        // ISATAP: a tunnel to the embedded IPv4 address.
        [_, _, _, _, 0 | 0x200, 0x5efe, _, _] => false,
        [0x2000..=0x3fff, ..] => !SPECIAL_V6.iter().any(|([first, second], length)| {
            let network = Ipv6Addr::new(*first, *second, 0, 0, 0, 0, 0, 0);
            (address.to_bits() ^ network.to_bits()).leading_zeros() >= *length
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_addresses_are_not_public_in_any_form() {
        let inside = "0.0.0.0 0.1.2.3 10.0.0.1 10.255.255.255 100.64.0.0 100.127.255.255 127.0.0.1 \
            127.255.0.9 168.63.129.16 169.254.0.1 172.16.0.0 172.31.255.255 192.0.0.192 192.0.2.1 \
            192.88.99.1 192.168.1.1 198.18.0.1 198.19.255.255 198.51.100.1 203.0.113.1 224.0.0.1 \
            240.0.0.1 255.255.255.255 :: ::1 ::10.0.0.1 ::ffff:127.0.0.1 ::ffff:0:10.0.0.1 \
            64:ff9b::10.0.0.1 64:ff9b::169.254.0.1 64:ff9b:1::1 100::1 2001::1 2001:1ff::1 \
            2001:db8::1 2002:7f00:1:: 2600::5efe:10.0.0.1 3fff::1 5f00::1 fc00::1 fd00::1 fe80::1 \
            fec0::1 ff02::1";
        for address in inside.split_whitespace() {
            assert!(!is_public(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn addresses_next_to_special_networks_are_public() {
        let outside = "1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 128.0.0.0 \
            169.255.0.0 172.15.255.255 172.32.0.0 192.169.0.0 198.20.0.0 223.255.255.255 \
            64:ff9b::11.0.0.0 2001:200::1 2001:db9::1 2003::1 2600::1";
        for address in outside.split_whitespace() {
            assert!(is_public(address.parse().unwrap()), "{address}");
        }
    }
}

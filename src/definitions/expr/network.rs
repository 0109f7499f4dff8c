//! IP addresses and networks, as texts in CIDR notation.
//!
//! An IPv4-mapped address (RFC 4291, section 2.5.5.2), as dual-stack sockets report it, is its IPv4 address.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::eval::Fault;

const BAD_ADDRESS: Fault = Fault::Argument(&(
    "a text is not an IP address",
    "write '192.0.2.7' or '2001:db8::7', without a prefix length; TRY(..) makes the result for such a row null instead",
));
const BAD_NETWORK: Fault =
    Fault::Argument(&("a text is not a network in CIDR notation", "write '192.0.2.0/24' or '2001:db8::/32'"));
const BAD_PREFIX: Fault =
    Fault::Argument(&("a prefix length is out of range", "IPv4 has 0 to 32 bits, and IPv6 0 to 128"));

fn parse_address(text: &str) -> Result<IpAddr, Fault> {
    text.parse().map(|address: IpAddr| address.to_canonical()).map_err(|_| BAD_ADDRESS)
}

/// An address and its prefix length, which by default covers all of it.
fn parse_network(text: &str) -> Result<(IpAddr, u32), Fault> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let address = address.parse().map_err(|_| BAD_NETWORK)?;
    let bits = bits.map_or(Ok(width(address).into()), str::parse).map_err(|_| BAD_NETWORK)?;
    let bits = prefix_length(address, bits)?;
    let canonical = address.to_canonical();
    Ok(bits.checked_sub(width(address) - width(canonical)).map_or((address, bits), |bits| (canonical, bits)))
}

/// `address <<= network`; false if one is IPv4 and the other IPv6.
pub(super) fn contains(network: &str, address: &str) -> Result<bool, Fault> {
    let (network, bits) = parse_network(network)?;
    let address = parse_address(address)?;
    Ok(masked(address, bits) == masked(network, bits))
}

/// The network of an address, with this prefix length.
pub(super) fn of(address: &str, bits: i64) -> Result<String, Fault> {
    let address = parse_address(address)?;
    Ok(format!("{}/{bits}", masked(address, prefix_length(address, bits)?)))
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }
}

fn prefix_length(address: IpAddr, bits: i64) -> Result<u32, Fault> {
    u32::try_from(bits).ok().filter(|bits| *bits <= width(address)).ok_or(BAD_PREFIX)
}

fn masked(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(address) => (address & Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(bits))).into(),
        IpAddr::V6(address) => (address & Ipv6Addr::from_bits(!u128::MAX.unbounded_shr(bits))).into(),
    }
}
